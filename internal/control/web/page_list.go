package web

import (
	"maps"
	"net/url"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// listPage is one page of a long list.
type listPage struct {
	Range    string // the range of rows shown, if the list has several pages
	Back, On string // links to the previous and next page; "" if there is none
}

// pageOf returns the rows of the page that a query selects. path is that of the list.
func pageOf[T any](all []T, size int, path string, query url.Values) ([]T, listPage) {
	number, err := strconv.Atoi(query.Get("page"))
	if err != nil {
		number = 1
	}
	number = min(max(number, 1), max(1, (len(all)+size-1)/size))

	link := func(number int) string {
		other := url.Values{}
		maps.Copy(other, query)
		maps.DeleteFunc(other, func(name string, _ []string) bool { return query.Get(name) == "" })
		other.Set("page", strconv.Itoa(number))
		return path + "?" + other.Encode()
	}

	var page listPage
	first := (number - 1) * size
	last := min(len(all), first+size)
	if last-first < len(all) {
		page.Range = human.WithCommas(first+1) + " to " + human.WithCommas(last)
	}
	if first > 0 {
		page.Back = link(number - 1)
	}
	if last < len(all) {
		page.On = link(number + 1)
	}
	return all[first:last], page
}

// searchFor returns a function that reports whether a text has all words of a search.
func searchFor(search string) func(text string) bool {
	words := strings.Fields(strings.ToLower(search))

	return func(text string) bool {
		for _, word := range words {
			if !strings.Contains(strings.ToLower(text), word) {
				return false
			}
		}
		return true
	}
}

// firstOf returns the first n entries of a list, and the number of the others.
func firstOf[T any](all []T, n int) (first []T, more int) {
	n = min(n, len(all))
	return all[:n], len(all) - n
}
