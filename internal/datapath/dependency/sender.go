package dependency

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// smallResult is the maximum number of messages that the worker passes to the sender. The
	// worker publishes a larger result itself.
	smallResult = 100
	// maxResults bounds the results that wait for the sender.
	maxResults = 64
)

// sender publishes small results while the worker runs the next lookups. A row that many stores
// read has a lookup for each store, and each lookup would otherwise wait for Kafka.
type sender struct {
	queue   *queue
	results chan result

	mu  wait.Mutex // serializes the use of out
	out pipeline.Sender
}

// result holds the last messages of a job.
type result struct {
	job      *job
	messages []kafkasync.Message
}

func newSender(q *queue, out pipeline.Sender) *sender {
	return &sender{queue: q, out: out, results: make(chan result, maxResults)}
}

// send returns once the messages are durable.
func (s *sender) send(ctx context.Context, messages []kafkasync.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Send(ctx, messages)
}

// enqueueResult finishes a job once its last messages are durable. Until then, the job holds the
// checkpoint.
func (s *sender) enqueueResult(ctx context.Context, j *job, messages []kafkasync.Message) {
	s.queue.markSending(j)
	select {
	case s.results <- result{j, messages}:
	case <-ctx.Done():
	}
}

// run publishes all waiting results together, until ctx ends.
func (s *sender) run(ctx context.Context) {
	for {
		select {
		case first := <-s.results:
			jobs, messages := []*job{first.job}, first.messages
			for range len(s.results) {
				next := <-s.results
				jobs, messages = append(jobs, next.job), append(messages, next.messages...)
			}
			if s.send(ctx, messages) == nil {
				s.queue.finish(jobs...)
			} else { // the worker finds out which job causes the error, and reports the error
				s.queue.retryIndividually(jobs)
			}
		case <-ctx.Done():
			return
		}
	}
}
