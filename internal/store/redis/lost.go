package redis

import (
	"context"
	"sync"
)

// pagesPerCount bounds the work of CountLost, which runs with each periodic count.
const pagesPerCount = 5

// lostKeys remembers how many keys were missing in each page of the sorted set of versions.
type lostKeys struct {
	mu         sync.Mutex
	generation string
	byPage     []int64
	next       int // the page to look at
}

// CountLost implements target.LossCounter. It walks the sorted set by rank, and starts again at the
// end. SCAN would also read all the keys of other programs.
func (k *keyspace) CountLost(ctx context.Context, generation string) (total int64, _ error) {
	l := &k.lost
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.generation != generation {
		l.generation = generation
		l.byPage = nil
		l.next = 0
	}

	for range pagesPerCount {
		lost, isLast, err := k.countLostInPage(ctx, l.next)
		if err != nil {
			return 0, err
		}

		if l.next == len(l.byPage) {
			l.byPage = append(l.byPage, 0)
		}
		l.byPage[l.next] = lost
		l.next++

		if isLast {
			l.byPage = l.byPage[:l.next]
			l.next = 0
			break
		}
	}

	for _, lost := range l.byPage {
		total += lost
	}
	return total, nil
}

func (k *keyspace) countLostInPage(ctx context.Context, page int) (lost int64, isLast bool, _ error) {
	first := int64(page) * listPageSize
	ids, err := k.client.ZRange(ctx, k.versionsKey(), first, first+listPageSize-1).Result()
	if err != nil || len(ids) == 0 {
		return 0, true, k.wrapWithRemedy("counting the documents in", err)
	}

	existing, err := k.CountOf(ctx, "", ids)
	return int64(len(ids) - existing), len(ids) < listPageSize, err
}
