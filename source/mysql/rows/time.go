package rows

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// dateTimeFields is a date, a time of day or a duration from the binlog. Its fields may be out of
// range.
type dateTimeFields struct {
	year, month, day     int
	hour, minute, second int
	micros               int
}

// isZeroDate reports whether the month or the day is 0, which only MySQL and MariaDB allow. Such a
// date is printed in the server's format.
func (f dateTimeFields) isZeroDate() bool { return f.month == 0 || f.day == 0 }

// decodeDate decodes 15 bits of year, 4 of month and 5 of day.
func decodeDate(a *arena, wire []byte) (source.Value, error) {
	n := int(littleEndian(wire))
	at := len(a.bytes)
	a.appendDate(dateTimeFields{year: n >> 9, month: n >> 5 & 15, day: n & 31})
	return a.valueAppendedSince(source.Text, at)
}

// datetimeDecoder returns the decoder for a DATETIME with the given fractional digits. The encoding
// is a sign bit, 17 bits of year*13+month, 5 of day, 5 of hour, 6 of minute and 6 of second,
// followed by the fraction.
func datetimeDecoder(digits int) decoder {
	return func(a *arena, wire []byte) (source.Value, error) {
		const sign = 1 << 39
		n := bigEndian(wire[:5])
		if n&sign == 0 {
			return source.Value{}, fmt.Errorf("decoding a DATETIME: the bytes %x encode a negative value, which is invalid", wire)
		}
		n &^= sign

		months := int(n >> 22)
		c := dateTimeFields{
			year: months / 13, month: months % 13, day: int(n >> 17 & 31),
			hour: int(n >> 12 & 31), minute: int(n >> 6 & 63), second: int(n & 63),
			micros: readMicros(wire[5:], digits),
		}

		return a.datetimeValue(c, digits)
	}
}

// timestampDecoder returns the decoder of a TIMESTAMP: seconds since 1970, and a fraction. 0 is the
// date 0000-00-00.
func timestampDecoder(digits int) decoder {
	return func(a *arena, wire []byte) (source.Value, error) {
		return a.timestampValue(int64(bigEndian(wire[:4])), readMicros(wire[4:], digits), digits)
	}
}

func (a *arena) timestampValue(seconds int64, micros, digits int) (source.Value, error) {
	if seconds == 0 {
		return a.datetimeValue(dateTimeFields{micros: micros}, digits)
	}

	t := time.Unix(seconds, 0).UTC()
	at := len(a.bytes)
	c := dateTimeFields{micros: micros}
	var month time.Month
	c.year, month, c.day = t.Date()
	c.month = int(month)
	c.hour, c.minute, c.second = t.Clock()

	if _, err := a.datetimeValue(c, digits); err != nil {
		return source.Value{}, err
	}

	a.bytes = append(a.bytes, 'Z')
	return a.valueAppendedSince(source.Text, at)
}

// timeDecoder returns the decoder for TIME: a sign, 10 bits of the hour, 6 of the minute, 6 of the
// second, then the fraction. A negative value is negated as a whole.
func timeDecoder(digits int) decoder {
	return func(a *arena, wire []byte) (source.Value, error) {
		fractionBits := 8 * (len(wire) - 3)
		n := int64(bigEndian(wire)) - 1<<(23+fractionBits)
		negative := n < 0
		if negative {
			n = -n
		}

		whole := n >> fractionBits
		c := dateTimeFields{hour: int(whole >> 12 & 1023), minute: int(whole >> 6 & 63), second: int(whole & 63)}
		c.micros = toMicros(uint64(n&(1<<fractionBits-1)), digits)

		return a.durationValue(c, negative)
	}
}

// decodeOldTime decodes the format used before MySQL 5.6: hhmmss as a decimal number.
func decodeOldTime(a *arena, wire []byte) (source.Value, error) {
	n := int32(littleEndian(wire)<<8) >> 8
	negative := n < 0
	if negative {
		n = -n
	}

	return a.durationValue(dateTimeFields{hour: int(n / 10000), minute: int(n / 100 % 100), second: int(n % 100)}, negative)
}

// decodeOldDatetime decodes the format used before MySQL 5.6: YYYYMMDDhhmmss as a decimal number.
func decodeOldDatetime(a *arena, wire []byte) (source.Value, error) {
	n := littleEndian(wire)
	day := int(n / 1_000_000)
	second := int(n % 1_000_000)
	if n > 99991231_235959 {
		return source.Value{}, fmt.Errorf("decoding a DATETIME: %d is invalid", n)
	}

	return a.datetimeValue(dateTimeFields{
		year: day / 10000, month: day / 100 % 100, day: day % 100,
		hour: second / 10000, minute: second / 100 % 100, second: second % 100,
	}, 0)
}

func decodeOldTimestamp(a *arena, wire []byte) (source.Value, error) {
	return a.timestampValue(int64(littleEndian(wire)), 0, 0)
}

// readMicros reads the microseconds of a value with this number of fractional digits.
func readMicros(wire []byte, digits int) int { return toMicros(bigEndian(wire), digits) }

// toMicros converts a fraction to microseconds. The binlog stores hundredths of a second for 1 or 2
// digits, ten-thousandths for 3 or 4, and millionths for 5 or 6.
func toMicros(n uint64, digits int) int {
	for range 3 - (digits+1)/2 {
		n *= 100
	}
	return int(n)
}

// datetimeValue writes a date and time in ISO 8601. A zero date is written as the server prints it,
// with all its fractional digits.
func (a *arena) datetimeValue(c dateTimeFields, digits int) (source.Value, error) {
	if c.hour > 23 || c.minute > 59 || c.second > 59 || c.micros > 999_999 {
		return source.Value{}, fmt.Errorf("decoding a time: %02d:%02d:%02d.%06d is invalid", c.hour, c.minute, c.second, c.micros)
	}

	at := len(a.bytes)
	a.appendDate(c)
	if c.isZeroDate() {
		a.bytes = append(a.bytes, ' ')
		a.appendTimeOfDay(c)
		a.appendFraction(c.micros, digits)
	} else {
		a.bytes = append(a.bytes, 'T')
		a.appendTimeOfDay(c)
		a.appendTrimmedFraction(c.micros)
	}

	return a.valueAppendedSince(source.Text, at)
}

func (a *arena) durationValue(c dateTimeFields, negative bool) (source.Value, error) {
	if c.minute > 59 || c.second > 59 || c.micros > 999_999 {
		return source.Value{}, fmt.Errorf("decoding a TIME: %d:%02d:%02d.%06d is invalid", c.hour, c.minute, c.second, c.micros)
	}

	at := len(a.bytes)
	if negative {
		a.bytes = append(a.bytes, '-')
	}
	a.appendTimeOfDay(c)
	a.appendTrimmedFraction(c.micros)

	return a.valueAppendedSince(source.Text, at)
}

func (a *arena) appendDate(c dateTimeFields) {
	a.appendTwoDigits(c.year / 100)
	a.appendTwoDigits(c.year % 100)
	a.bytes = append(a.bytes, '-')
	a.appendTwoDigits(c.month)
	a.bytes = append(a.bytes, '-')
	a.appendTwoDigits(c.day)
}

func (a *arena) appendTimeOfDay(c dateTimeFields) {
	if c.hour > 99 { // only in a duration
		a.bytes = append(a.bytes, byte('0'+c.hour/100%10))
	}

	a.appendTwoDigits(c.hour % 100)
	a.bytes = append(a.bytes, ':')
	a.appendTwoDigits(c.minute)
	a.bytes = append(a.bytes, ':')
	a.appendTwoDigits(c.second)
}

func (a *arena) appendTwoDigits(n int) {
	a.bytes = append(a.bytes, byte('0'+n/10%10), byte('0'+n%10))
}

// appendTrimmedFraction writes microseconds without trailing zeros.
func (a *arena) appendTrimmedFraction(micros int) {
	digits := 6
	for rest := micros; digits > 0 && rest%10 == 0; rest /= 10 {
		digits--
	}
	a.appendFraction(micros, digits)
}

// appendFraction writes micros as a fraction of a second: a decimal point and the given number of
// digits.
func (a *arena) appendFraction(micros, digits int) {
	if digits == 0 {
		return
	}

	a.bytes = append(a.bytes, '.')
	for unit := 100_000; digits > 0; digits-- {
		a.bytes = append(a.bytes, byte('0'+micros/unit%10))
		unit /= 10
	}
}
