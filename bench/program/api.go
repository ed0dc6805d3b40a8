package program

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Status returns the first node's status. It is empty while the node answers with an error.
func (k *Kafkasync) Status(ctx context.Context) (status api.Status, err error) {
	_, err = k.Call(ctx, http.MethodGet, "/api/status", nil, &status)
	return status, err
}

// Store returns the status of the only store, or nil while the node reports none.
func (k *Kafkasync) Store(ctx context.Context) (*api.Store, error) {
	var stores []api.Store
	if _, err := k.Call(ctx, http.MethodGet, "/api/stores", nil, &stores); err != nil || len(stores) != 1 {
		return nil, err
	}
	return &stores[0], nil
}

// CommandStore sends a command such as "wait" to a store, and returns the HTTP status.
func (k *Kafkasync) CommandStore(ctx context.Context, store, action string) (code int, err error) {
	return k.Call(ctx, http.MethodPost, "/api/stores/"+store+"/"+action, struct{}{}, &api.Result{})
}

// Metrics returns the first node's metrics, by name and labels.
func (k *Kafkasync) Metrics(ctx context.Context) (map[string]float64, error) {
	_, text, err := k.send(ctx, http.MethodGet, "/metrics", nil)

	metrics := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 2 {
			metrics[fields[0]], _ = strconv.ParseFloat(fields[1], 64)
		}
	}
	return metrics, err
}

// Call sends a request to the first node. It decodes the response if the status is 200.
func (k *Kafkasync) Call(ctx context.Context, method, path string, payload, resp any) (code int, err error) {
	body, err := json.Marshal(payload)
	if err != nil {
		return 0, fmt.Errorf("asking kafkasync: %w", err)
	}

	code, body, err = k.send(ctx, method, path, body)
	if err != nil || code != http.StatusOK {
		return code, err
	}
	return code, json.Unmarshal(body, resp)
}

func (k *Kafkasync) send(ctx context.Context, method, path string, body []byte) (int, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+k.Address()+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, fmt.Errorf("asking kafkasync: %w", err)
	}
	request.Header.Set("Authorization", "Bearer "+Token)
	request.Header.Set("Content-Type", "application/json")

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil, fmt.Errorf("asking kafkasync: %w", err)
	}

	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, errors.Join(err, response.Body.Close())
}
