package dependency

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// maxSend is the most messages in one publish. Small results are published in between.
	maxSend = 5000
	// maxResults is how many finished lookups may wait for the sender to publish their messages.
	maxResults = 64
)

// sender publishes messages in the background, so that the worker can already run the next query
// for affected documents. A change to a row that many stores read needs one query per store.
// Without the sender, each query would wait until Kafka had acknowledged the previous query's
// messages.
type sender struct {
	queue   *queue
	results chan jobMessages

	mu  wait.Mutex // serializes the use of out
	out pipeline.Sender
}

// jobMessages holds a job's unpublished messages, after its query for affected documents has
// finished.
type jobMessages struct {
	job      *job
	messages []kafkasync.Message
}

func newSender(q *queue, out pipeline.Sender) *sender {
	return &sender{queue: q, out: out, results: make(chan jobMessages, maxResults)}
}

// send returns once the messages are durable.
func (s *sender) send(ctx context.Context, messages []kafkasync.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Send(ctx, messages)
}

// publishInBackground hands a job's remaining messages to the background goroutine, which removes
// the job from the queue once Kafka has acknowledged them. Until then, the pipeline's checkpoint
// cannot advance past the job's changes.
func (s *sender) publishInBackground(ctx context.Context, j *job, messages []kafkasync.Message) {
	s.queue.update(func() { j.state = handedOver })
	select {
	case s.results <- jobMessages{j, messages}:
	case <-ctx.Done():
	}
}

// publishQueuedMessages publishes the messages passed to publishInBackground, until ctx ends. It
// combines all messages that are waiting into one batch.
func (s *sender) publishQueuedMessages(ctx context.Context) {
	for {
		select {
		case first := <-s.results:
			jobs := []*job{first.job}
			messages := first.messages
			for range len(s.results) {
				next := <-s.results
				jobs = append(jobs, next.job)
				messages = append(messages, next.messages...)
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
