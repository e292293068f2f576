# Greets each client. "down N" is answered with N bytes; after "up N" it reads N bytes and says how many arrived.
use strict;
use IO::Socket::INET;
use Socket qw(IPPROTO_TCP MSG_WAITALL TCP_NODELAY);

my $server = IO::Socket::INET->new(LocalPort => $ARGV[0], Listen => 64, ReuseAddr => 1) or die "can't listen: $!";
my $block = "x" x (256 << 10);
my $request;
$SIG{PIPE} = "IGNORE";
# Eight processes accept, so that a connection that is still open keeps nobody waiting.
defined fork or die "can't fork: $!" for 1 .. 3;
while (my $client = $server->accept) {
    setsockopt $client, IPPROTO_TCP, TCP_NODELAY, 1;
    syswrite $client, "220 ready\n";
    # A request has 16 bytes.
    while (defined recv $client, $request, 16, MSG_WAITALL) {
        my ($way, $bytes) = $request =~ /^(down|up) +(\d+)\n/ or last;
        my ($done, $sink) = (0, "");
        while ($done < $bytes) {
            my $size = $bytes - $done < length $block ? $bytes - $done : length $block;
            $done += ($way eq "down" ? syswrite $client, $block, $size : sysread $client, $sink, $size) || last;
        }
        syswrite $client, sprintf "%15d\n", $done if $way eq "up";
    }
    close $client;
}
