# yaml-language-server: $schema=../schemas/lab.schema.json
#
# Three replicas behind one address, which is also port 8080 of both hosts. Green has a service at the same address.
# Each `ovl lab exec --name services host-2 -- ovl trace client web` shows the next replica.
name: services
description: A service with three replicas on two hosts, and another at the same address

nodes:
  host-1: { role: server }
  host-2:

networks:
  red:
    subnet: 10.65.10.0/24
    services:
      web:
        port: "80:8080"
        select: label:app=web
        check: http:/
        interval: 1s
        vip: 10.65.10.100
        publish: "8080:80"
  green:
    subnet: 10.65.10.0/24
    services:
      # Its member runs no program: `ovl lab verify` opens a listener there.
      api: { port: 80, select: api-1, check: none, vip: 10.65.10.100 }

# A replica answers each HTTP request with its name. Perl is part of every Debian and Ubuntu.
workloads:
  web-1:
    node: host-1
    network: red
    labels: { app: web }
    command: exec perl -MIO::Socket -e '$s = IO::Socket::INET->new(LocalPort => 8080, Listen => 64); while ($c = $s->accept) { print $c "HTTP/1.0 200 OK\r\n\r\nweb-1\n" if <$c>; close $c }'
  web-2:
    node: host-1
    network: red
    labels: { app: web }
    command: exec perl -MIO::Socket -e '$s = IO::Socket::INET->new(LocalPort => 8080, Listen => 64); while ($c = $s->accept) { print $c "HTTP/1.0 200 OK\r\n\r\nweb-2\n" if <$c>; close $c }'
  web-3:
    node: host-2
    network: red
    labels: { app: web }
    command: exec perl -MIO::Socket -e '$s = IO::Socket::INET->new(LocalPort => 8080, Listen => 64); while ($c = $s->accept) { print $c "HTTP/1.0 200 OK\r\n\r\nweb-3\n" if <$c>; close $c }'
  client: { node: host-2, network: red }
  api-1: { node: host-1, network: green }
  green-client: { node: host-2, network: green }

expect:
  - client reaches web
  - client does not reach web tcp 8080
  - web-1 reaches web
  - green-client reaches api
  - green-client does not reach web
  - client does not reach api
  - outside reaches host-1 tcp 8080
  - outside reaches host-2 tcp 8080
