networks:
  proxy:
    subnet: 10.65.10.0/24
    consul: read
    services:
      news: {select: blog, port: 80, publish: ["8080:80"]}
