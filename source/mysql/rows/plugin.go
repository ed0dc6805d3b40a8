package rows

import (
	"fmt"
	"net/netip"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
)

// uuidOrInetDecoder returns the decoder for a MariaDB plugin type, which the binlog stores as
// fixed-length bytes without trailing zeros.
func uuidOrInetDecoder(dataType string, width int) (decoder, error) {
	var write func(a *arena, whole [16]byte) // an array, because a slice would be allocated
	want := 16

	switch dataType {
	case "uuid":
		write = (*arena).appendUUID
	case "inet6":
		write = (*arena).appendIPv6
	case "inet4":
		want = 4
		write = func(a *arena, whole [16]byte) { a.appendIPv4(whole[:4]) }
	}

	if width != want {
		return nil, fmt.Errorf("the column now has type %s, but is %d bytes wide in the binlog: "+
			"the row was written when the table had a different definition", dataType, width)
	}

	return func(a *arena, wire []byte) (source.Value, error) {
		if len(wire) > want {
			return source.Value{}, wrongSizeError(dataType, wire, want)
		}

		var whole [16]byte
		copy(whole[:], wire)

		at := len(a.bytes)
		write(a, whole)
		return a.valueAppendedSince(source.Text, at)
	}, nil
}

func (a *arena) appendUUID(u [16]byte) {
	text := source.UUIDText(u[:])
	a.bytes = append(a.bytes, text[:]...)
}

func (a *arena) appendIPv4(whole []byte) {
	a.bytes = netip.AddrFrom4([4]byte(whole)).AppendTo(a.bytes)
}

// appendIPv6 prints an address as MariaDB does: even a single zero group is compressed, and
// IPv4-compatible and IPv4-mapped addresses end in dotted notation.
func (a *arena) appendIPv6(whole [16]byte) {
	const groups = 8
	gap, zeros := longestZeroRun(whole[:])

	for i := 0; i < groups; i++ {
		switch {
		case i == gap:
			if i == 0 {
				a.bytes = append(a.bytes, ':')
			}
			a.bytes = append(a.bytes, ':')
			i += zeros - 1
		case i == 6 && gap == 0 && (zeros == 6 || zeros == 5 && whole[10] == 0xff && whole[11] == 0xff):
			a.appendIPv4(whole[12:])
			return
		default:
			a.bytes = strconv.AppendUint(a.bytes, bigEndian(whole[2*i:2*i+2]), 16)
			if i < groups-1 {
				a.bytes = append(a.bytes, ':')
			}
		}
	}
}

// longestZeroRun finds the longest run of all-zero 16-bit groups in an IPv6 address, which is the
// part written as "::". It returns the index of the run's first group and the number of groups. The
// first run wins a tie. The index is -1 if no group is zero.
func longestZeroRun(whole []byte) (at, n int) {
	at = -1
	for i := 0; i < len(whole)/2; i++ {
		run := 0
		for j := 2 * i; j < len(whole) && whole[j] == 0 && whole[j+1] == 0; j += 2 {
			run++
		}
		if run > n {
			at = i
			n = run
		}
	}

	return at, n
}
