module raftberry/linearizable

// The version of Debian 12.
go 1.19

require github.com/anishathalye/porcupine v1.3.1
