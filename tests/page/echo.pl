# An app that answers each request with that request's head, and has a terminal's escape sequences in its log.
use strict;
use IO::Socket::INET;

$SIG{CHLD} = 'IGNORE';
my $server = IO::Socket::INET->new(LocalPort => 8000, Listen => 16, ReuseAddr => 1) or die $!;
print STDERR "\e[2K\e[?25hlistening\n";
while (1) {
    my $client = $server->accept or next;
    next if fork;
    local $/ = "\r\n\r\n";
    my $head = <$client>;
    print $client "HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n$head";
    exit;
}
