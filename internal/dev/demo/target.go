package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// target is the server that holds the documents of the store. The demo reads it as an application
// does.
type target interface {
	info() targetInfo
	// get returns the documents with the given IDs, and omits missing ones.
	get(ctx context.Context, ids []string) (map[string][]byte, error)
	count(ctx context.Context) (int, error)
	Close() error
}

// targetInfo describes a target, for the output and for the config file.
type targetInfo struct {
	name, addr string
	line       string // the store's config line for the target
	read       string // the command that prints a document, once an ID is appended
}

// targetKind says how to install and start a target server: Redis or OpenSearch.
type targetKind struct {
	name      string
	component devstack.Component
	start     func(context.Context) (target, error)
}

// targetKindByName returns the target kind with the given name. The default is OpenSearch only if
// it is already installed, because the download is 740 MB.
func targetKindByName(name string) (targetKind, error) {
	switch {
	case name == "opensearch" || name == "" && devstack.Installed(devstack.ComponentOpenSearch):
		return targetKind{"OpenSearch", devstack.ComponentOpenSearch, startOpenSearch}, nil
	case name == "redis" || name == "":
		return targetKind{"Redis", devstack.ComponentRedis, startRedis}, nil
	}
	return targetKind{}, fmt.Errorf("starting the demo: unknown store %q: expected redis or opensearch", name)
}

// prefix is the prefix of the Redis keys.
const prefix = storeName + ":"

// redisTarget is a Redis server with the application's client.
type redisTarget struct {
	server *devstack.Redis
	client *redis.Client
}

func startRedis(ctx context.Context) (target, error) {
	server, err := devstack.StartRedis(ctx, devstack.RedisConfig{})
	if err != nil {
		return nil, err
	}
	return redisTarget{server, redis.NewClient(&redis.Options{Addr: server.Addr(), Protocol: 2, ReadTimeout: stallTimeout})}, nil
}

func (r redisTarget) Close() error { return errors.Join(r.client.Close(), r.server.Close()) }

func (r redisTarget) info() targetInfo {
	return targetInfo{
		name: "Redis",
		addr: r.server.Addr(),
		line: fmt.Sprintf("redis: {url: %q, prefix: %q}", r.server.URL(), prefix),
		read: fmt.Sprintf("redis-cli -u %s --raw GET %s", r.server.URL(), prefix),
	}
}

func (r redisTarget) get(ctx context.Context, ids []string) (map[string][]byte, error) {
	keys := slicesx.Map(ids, func(id string) string { return prefix + id })

	values, err := r.client.MGet(ctx, keys...).Result()
	bodies := map[string][]byte{}
	for i, value := range values {
		if body, exists := value.(string); exists {
			bodies[ids[i]] = []byte(body)
		}
	}
	return bodies, err
}

func (r redisTarget) count(ctx context.Context) (int, error) {
	keys, err := r.client.Keys(ctx, prefix+"[0-9]*").Result()
	return len(keys), err
}

// openSearchTarget is an OpenSearch server.
type openSearchTarget struct{ *devstack.OpenSearch }

func startOpenSearch(ctx context.Context) (target, error) {
	server, err := devstack.StartOpenSearch(ctx)
	if err != nil {
		return nil, err
	}
	return openSearchTarget{server}, nil
}

func (o openSearchTarget) info() targetInfo {
	return targetInfo{
		name: "OpenSearch",
		addr: strings.TrimPrefix(o.URL(), "http://"),
		line: fmt.Sprintf("opensearch: {url: %q, index: %s}", o.URL(), storeName),
		read: fmt.Sprintf("curl %s/%s/_source/", o.URL(), storeName),
	}
}

func (o openSearchTarget) get(ctx context.Context, ids []string) (map[string][]byte, error) {
	var response struct {
		Docs []struct {
			ID     string          `json:"_id"`
			Source json.RawMessage `json:"_source"`
		}
	}

	err := o.post(ctx, "_mget", map[string]any{"ids": ids}, &response)
	bodies := map[string][]byte{}
	for _, doc := range response.Docs {
		if doc.Source != nil {
			bodies[doc.ID] = doc.Source
		}
	}
	return bodies, err
}

func (o openSearchTarget) count(ctx context.Context) (int, error) {
	if err := o.post(ctx, "_refresh", nil, nil); err != nil {
		return 0, err
	}

	var response struct{ Count int }
	err := o.post(ctx, "_count", nil, &response)
	return response.Count, err
}

// post sends a request to the index. request and response may be nil.
func (o openSearchTarget) post(ctx context.Context, action string, request, response any) error {
	var body bytes.Buffer
	if request != nil {
		if err := json.NewEncoder(&body).Encode(request); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return sendJSONRequest(ctx, http.MethodPost, o.URL()+"/"+storeName+"/"+action, &body, response)
}
