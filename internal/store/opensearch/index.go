package opensearch

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store"
)

// Index is the alias that applications search, with the indexes of its fills.
type Index struct {
	client   *client
	alias    string
	store    string
	settings []byte // of a new index: a JSON object
}

// New reads the files of the configuration; it connects to nothing. name is that of the store.
func New(cfg Config, name string) (*Index, error) {
	c, err := newClient(cfg)
	if err != nil {
		return nil, err
	}
	x := &Index{client: c, alias: cfg.Index, store: name}
	settings := map[string]any{}
	if cfg.Settings != "" {
		text, err := os.ReadFile(cfg.Settings)
		if err != nil {
			return nil, fmt.Errorf("reading the settings of index %s: %w", cfg.Index, err)
		}
		if settings, err = objectOf(text); err != nil {
			return nil, &kafkasync.Fault{
				Class: kafkasync.Stop, What: fmt.Sprintf("the settings of index %s in %s are no JSON object", cfg.Index, cfg.Settings), Err: err,
				Fix: `write them as for creating an index: {"settings": {...}, "mappings": {"properties": {...}}}`,
			}
		}
	}
	x.settings, err = json.Marshal(settings) // without blanks and in order, so that formatting the file begins no new fill
	return x, err
}

// objectOf reads a JSON object, with its numbers as they are written. Editors on Windows put a byte order mark before it.
func objectOf(text []byte) (map[string]any, error) {
	object, d := map[string]any{}, json.NewDecoder(strings.NewReader(strings.TrimPrefix(string(text), "\ufeff")))
	d.UseNumber()
	if err := d.Decode(&object); err != nil {
		return nil, err
	}
	if d.More() || object == nil {
		return nil, errors.New("want one object, and nothing after it")
	}
	return object, nil
}

// Target returns the index as the target of a store.
func (x *Index) Target() store.Target {
	return store.Target{Writer: x, Marker: x, Reader: x, Switch: x}
}

// Settings returns the settings and mappings of a new index. Other ones need a new fill.
func (x *Index) Settings() string { return string(x.settings) }

// Booleans returns the fields that the mapping has as boolean. MySQL and MariaDB have only numbers for them, which the engine refuses.
func (x *Index) Booleans() (names []string) {
	settings, _ := objectOf(x.settings) // New has made the text
	for name, field := range child(child(settings, "mappings"), "properties") {
		if field, ok := field.(map[string]any); ok && field["type"] == "boolean" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// child returns the object under a key, which it adds if it is missing.
func child(of map[string]any, key string) map[string]any {
	inner, ok := of[key].(map[string]any)
	if !ok {
		inner = map[string]any{}
		of[key] = inner
	}
	return inner
}

// indexOf returns the name of a fill's index.
func (x *Index) indexOf(fill string) string { return x.alias + "-" + fill }

// writeAlias returns the name under which a fill is written to. If its index was deleted, a write to the name of that would make a new one
// with guessed settings, and nobody would notice.
func (x *Index) writeAlias(fill string) string { return x.indexOf(fill) + "-write" }

func pathOf(name, rest string) string { return "/" + url.PathEscape(name) + rest }

// meta is what the mapping of an index keeps for kafkasync, under that name in its _meta.
type meta struct {
	Mark int64 `json:"mark"`
}

// Create implements store.Marker.
func (x *Index) Create(ctx context.Context, fill string) error {
	body, _ := objectOf(x.settings) // New has made the text
	// For so long the version of a deleted document keeps an older write from bringing it back. The default is a minute.
	if !strings.Contains(string(x.settings), "gc_deletes") {
		child(body, "settings")["index.gc_deletes"] = "1h"
	}
	mappings := child(body, "mappings")
	child(mappings, "_meta")["kafkasync"] = meta{}
	// The engine's own _version cannot be searched, so v repeats it.
	child(mappings, "properties")["kafkasync"] = json.RawMessage(
		`{"properties": {"v": {"type": "long", "doc_values": false}, "h": {"type": "keyword", "index": false, "doc_values": false}}}`)
	child(body, "aliases")[x.writeAlias(fill)] = struct{}{}
	err := x.client.send(ctx, http.MethodPut, pathOf(x.indexOf(fill), ""), body, nil)
	var refused *failure
	switch {
	case isKind(err, "resource_already_exists_exception"):
		return nil
	case errors.As(err, &refused) && refused.status == http.StatusBadRequest:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the search engine makes no index for " + x.alias, Err: refused,
			Fix: "correct the file that settings: names, or what else the engine complains of",
		}
	}
	return err
}

// metas returns the _meta of each index that a name stands for, by the name of the index.
func (x *Index) metas(ctx context.Context, name string) (map[string]map[string]json.RawMessage, error) {
	var answer map[string]struct {
		Mappings struct {
			Meta map[string]json.RawMessage `json:"_meta"`
		} `json:"mappings"`
	}
	if err := x.client.send(ctx, http.MethodGet, pathOf(name, "/_mapping"), nil, &answer); err != nil {
		return nil, err
	}
	all := map[string]map[string]json.RawMessage{}
	for index, one := range answer {
		all[index] = one.Mappings.Meta
	}
	return all, nil
}

// Mark implements store.Marker.
func (x *Index) Mark(ctx context.Context, fill string, least, next int64) error {
	all, err := x.metas(ctx, x.indexOf(fill))
	if err != nil {
		return err
	}
	kept := all[x.indexOf(fill)]
	var ours meta
	if json.Unmarshal(kept["kafkasync"], &ours) != nil || ours.Mark < least {
		return store.ErrLost
	}
	if ours.Mark >= next {
		return nil
	}
	body := map[string]any{} // a new _meta replaces the whole of the former
	for key, value := range kept {
		body[key] = value
	}
	body["kafkasync"] = meta{next}
	return x.client.send(ctx, http.MethodPut, pathOf(x.indexOf(fill), "/_mapping"), map[string]any{"_meta": body}, nil)
}

// served returns the _meta of the indexes that a search finds, by their names.
func (x *Index) served(ctx context.Context) (map[string]map[string]json.RawMessage, error) {
	all, err := x.metas(ctx, x.alias)
	if errors.Is(err, store.ErrLost) {
		return nil, nil
	}
	return all, err
}

// Serve implements store.Switch.
func (x *Index) Serve(ctx context.Context, fill string, adopt bool) error {
	served, err := x.served(ctx)
	if err != nil {
		return err
	}
	type action map[string]map[string]string
	own := x.indexOf(fill)
	actions := []action{{"add": {"index": own, "alias": x.alias}}}
	for _, index := range slices.Sorted(maps.Keys(served)) {
		switch ours := served[index]["kafkasync"] != nil; {
		case index == own:
		case ours && index > own && !adopt: // this process was frozen, or the clocks of the nodes were wrong once
			return x.occupied(fmt.Sprintf("searches go to the index %s, which is newer than %s", index, own), "")
		case !ours && !adopt && index == x.alias:
			return x.occupied(fmt.Sprintf("the new index is complete, but there is an index %s that kafkasync has not made", index), ", which deletes that index")
		case !ours && !adopt:
			return x.occupied(fmt.Sprintf("the new index is complete, but the alias %s stands for %s, which kafkasync has not made", x.alias, index), ", which leaves that index")
		case index == x.alias:
			actions = append(actions, action{"remove_index": {"index": index}})
		default:
			actions = append(actions, action{"remove": {"index": index, "alias": x.alias}})
		}
	}
	if err := x.refresh(ctx, fill); err != nil {
		return err
	}
	return x.client.send(ctx, http.MethodPost, "/_aliases", map[string]any{"actions": actions}, nil)
}

func (x *Index) occupied(what, effect string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: what,
		Fix: "to put the new one in its place: kafkasync store adopt " + x.store + effect + "; or give the store another index: in the file",
	}
}

// Remove implements store.Switch. It refuses to delete the index that is searched.
func (x *Index) Remove(ctx context.Context, fill string) error {
	served, err := x.served(ctx)
	if err != nil {
		return err
	}
	if _, searched := served[x.indexOf(fill)]; searched {
		return fmt.Errorf("searches still go to the index %s", x.indexOf(fill))
	}
	return x.delete(ctx, fill)
}

func (x *Index) delete(ctx context.Context, fill string) error {
	err := x.client.send(ctx, http.MethodDelete, pathOf(x.indexOf(fill), ""), nil, nil)
	if errors.Is(err, store.ErrLost) {
		return nil
	}
	return err
}

// Try implements store.Writer, with an index that it deletes again.
func (x *Index) Try(ctx context.Context, doc store.Document) (err error) {
	if _, err := x.served(ctx); err != nil || doc.Body == nil {
		return err
	}
	fill := "trial-" + strings.ToLower(rand.Text()[:8])
	defer func() { err = errors.Join(err, x.delete(context.WithoutCancel(ctx), fill)) }()
	if err := x.Create(ctx, fill); err != nil {
		return err
	}
	refused, err := x.Write(ctx, fill, []store.Document{doc})
	if why := refused[doc.ID]; why != nil {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the search engine does not take the document " + doc.ID, Err: why,
			Fix: "make the query and the mapping fit each other",
		}
	}
	return err
}
