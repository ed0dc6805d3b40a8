//go:build browser

package web_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// tab drives one tab of Chromium through the DevTools protocol, which has real keys and a mouse.
type tab struct {
	t        *testing.T
	requests io.Writer
	answers  *bufio.Reader
	session  string
	lastID   int
}

type params map[string]any

// openTab starts Chromium, which runs until the test ends.
func openTab(t *testing.T) *tab {
	t.Helper()
	theirInput, requests := newPipe(t)
	answers, theirOutput := newPipe(t)

	// The certificate of http.tls is the test's own.
	args := append(chromiumFlags(t), "--remote-debugging-pipe", "--ignore-certificate-errors")
	browser := exec.Command("chromium", args...) //nolint:noctx // it must outlive t.Context, to close its profile
	browser.ExtraFiles = []*os.File{theirInput, theirOutput}
	if err := browser.Start(); err != nil {
		t.Fatalf("running chromium, which Debian has as a package: %v", err)
	}

	theirOutput.Close()
	t.Cleanup(func() {
		requests.Close() // Chromium then exits
		_ = browser.Wait()
	})

	b := &tab{t: t, requests: requests, answers: bufio.NewReader(answers)}
	var created struct{ TargetID, SessionID string }
	b.call("Target.createTarget", params{"url": "about:blank"}, &created)
	b.call("Target.attachToTarget", params{"targetId": created.TargetID, "flatten": true}, &created)
	b.session = created.SessionID
	b.call("Emulation.setFocusEmulationEnabled", params{"enabled": true}, nil)
	return b
}

func newPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

// send sends a command, and does not wait for its result.
func (b *tab) send(method string, with params) {
	b.t.Helper()
	b.lastID++

	command := params{"id": b.lastID, "method": method, "params": with}
	if b.session != "" {
		command["sessionId"] = b.session
	}
	text, err := json.Marshal(command)
	if err == nil {
		_, err = b.requests.Write(append(text, 0))
	}
	if err != nil {
		b.t.Fatalf("%s %v: %v", method, with, err)
	}
}

// call sends a command, and decodes its result. It skips the events that arrive meanwhile.
func (b *tab) call(method string, with params, result any) {
	b.t.Helper()
	b.send(method, with)

	var text []byte
	var err error
	var answer struct {
		ID     int
		Result any
		Error  any
	}
	for err == nil && answer.ID != b.lastID {
		answer.Result, answer.Error = result, nil
		if text, err = b.answers.ReadBytes(0); err == nil {
			err = json.Unmarshal(text[:len(text)-1], &answer)
		}
	}

	if err != nil || answer.Error != nil {
		b.t.Fatalf("%s %v: %v %v", method, with, err, answer.Error)
	}
}

// eval returns the value of a JavaScript expression as text, or the exception that it throws.
func (b *tab) eval(expression string) string {
	b.t.Helper()
	var got struct {
		Result struct{ Value, Description any }
	}

	const prelude = "var $ = (selector) => document.querySelector(selector); "
	b.call("Runtime.evaluate", params{"expression": prelude + expression, "awaitPromise": true}, &got)
	if got.Result.Value == nil {
		return fmt.Sprint(got.Result.Description)
	}
	return fmt.Sprint(got.Result.Value)
}

// expect fails the test unless a JavaScript condition holds.
func (b *tab) expect(condition string) {
	b.t.Helper()
	if got := b.eval(condition); got != "true" {
		b.t.Fatalf("%s: got %s, want true, on the page:\n%s", condition, got, b.eval("document.body.innerText"))
	}
}

// await waits until a JavaScript condition holds.
func (b *tab) await(condition string) {
	b.t.Helper()
	for deadline := time.Now().Add(time.Minute); b.eval(condition) != "true" && time.Now().Before(deadline); {
		wait.For(b.t.Context(), 200*time.Millisecond)
	}
	b.expect(condition)
}

// awaitText waits until the reader can see a text in an element.
func (b *tab) awaitText(selector, text string) {
	b.t.Helper()
	b.await(fmt.Sprintf("$(%q).checkVisibility() && $(%[1]q).innerText.includes(%q)", selector, text))
}

func (b *tab) open(address string) {
	b.t.Helper()
	b.call("Page.navigate", params{"url": address}, nil)
	b.awaitText("#updated", "As of")
}

// click clicks near the top left corner of an element, several times in a row.
func (b *tab) click(selector string, times int) {
	b.t.Helper()
	var box struct{ X, Y float64 }
	found := b.eval(fmt.Sprintf("$(%q).scrollIntoView(); JSON.stringify($(%[1]q).getBoundingClientRect())", selector))
	if err := json.Unmarshal([]byte(found), &box); err != nil {
		b.t.Fatalf("%s: got %s, want an element", selector, found)
	}

	for n := 1; n <= times; n++ {
		for _, kind := range []string{"mousePressed", "mouseReleased"} {
			b.call("Input.dispatchMouseEvent", params{"type": kind, "x": box.X + 10, "y": box.Y + 10, "button": "left", "clickCount": n}, nil)
		}
	}
}

// submit types a text into a field, and presses Enter.
func (b *tab) submit(selector, text string) {
	b.t.Helper()
	b.eval(fmt.Sprintf("$(%q).value = ''; $(%[1]q).focus()", selector))
	b.call("Input.insertText", params{"text": text}, nil)
	b.pressEnter()
}

func (b *tab) pressEnter() {
	b.t.Helper()
	b.call("Input.dispatchKeyEvent", params{"type": "keyDown", "key": "Enter", "text": "\r", "windowsVirtualKeyCode": 13}, nil)
}
