package server

import "testing"

func TestSameDatabase_ComparesHostPortAndName(t *testing.T) {
	const url = "postgres://cdc@db1:5432,localhost:5433/shop"
	for other, want := range map[string]bool{
		"postgresql://writer@DB1:5432/shop?sslmode=require": true,
		"postgres://shop@127.0.0.1:5433/shop":               true,
		"postgres://cdc@db1:5433/shop":                      false,
		"postgres://cdc@db1:5432/reports":                   false,
		"postgres://cdc@db1:port/shop":                      false,
	} {
		if got := SameDatabase(url, other); got != want {
			t.Errorf("%s: got %t, want %t", other, got, want)
		}
	}
}
