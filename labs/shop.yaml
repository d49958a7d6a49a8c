# yaml-language-server: $schema=../schemas/lab.schema.json
#
# An application of three tiers on an open network, and a user who sends requests without end.
# docs/topics/rules.md closes the network under that load.
name: shop
description: Web servers, an API and a database on two hosts, with a user

nodes:
  host-1: { role: server }
  host-2:

networks:
  shop:
    subnet: 10.65.10.0/24
    services:
      web: { port: "80:8080", select: "label:tier=web" }
      api: { port: "80:8080", select: "label:tier=api" }

workloads:
  db:
    node: host-1
    network: shop
    env: { PORT: 5432 }
    # Answers a line with the answer of NEXT, or with `ok` if it is the last tier. Perl is part of every Debian and Ubuntu.
    command: &tier |
      exec perl -MIO::Socket -e '
        $SIG{PIPE} = "IGNORE";
        $server = IO::Socket::INET->new(LocalPort => $ENV{PORT}, Listen => 64);
        while ($client = $server->accept) {
          next if !<$client>;
          $next = $ENV{NEXT} && IO::Socket::INET->new(PeerAddr => $ENV{NEXT}, Timeout => 2);
          print $next "request\n" if $next;
          print $client $next ? scalar <$next> : $ENV{NEXT} ? "failed\n" : "ok\n";
        } continue { close $client }'
  api-1: { node: host-1, network: shop, labels: { tier: api }, env: &api { PORT: 8080, NEXT: "db:5432" }, command: *tier }
  api-2: { node: host-2, network: shop, labels: { tier: api }, env: *api, command: *tier }
  web-1: { node: host-1, network: shop, labels: { tier: web }, env: &web { PORT: 8080, NEXT: "api:80" }, command: *tier }
  web-2: { node: host-2, network: shop, labels: { tier: web }, env: *web, command: *tier }
  user:
    node: host-2
    network: shop
    # Prints the result of each request, from the first that succeeds.
    command: |
      exec perl -MIO::Socket -e '
        ($|, $SIG{PIPE}) = (1, "IGNORE");
        while (1) {
          $web = IO::Socket::INET->new(PeerAddr => "web:80", Timeout => 2);
          $result = $web && print($web "request\n") && <$web> || "failed\n";
          print $result if $hasBegun ||= $result eq "ok\n";
          select undef, undef, undef, 0.02;
        }'

expect:
  - user reaches web
  - web-1 reaches api
  - api-2 reaches db
