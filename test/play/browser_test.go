package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/gif"
	"image/png"
	"iter"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

var update = flag.Bool("update", false, "write the pictures of the README anew")

// tab is a tab of the browser.
type tab struct {
	*testing.T
	ctx context.Context
}

// chromium starts the browser. If there is none, the test is skipped. The environment variable
// CHROMIUM can name it.
func chromium(t *testing.T) context.Context {
	for _, name := range []string{os.Getenv("CHROMIUM"), "chromium", "chromium-browser", "google-chrome"} {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		ctx, cancel := chromedp.NewExecAllocator(context.Background(), chromedp.ExecPath(path), chromedp.UserDataDir(t.TempDir()),
			chromedp.Headless, chromedp.NoSandbox, chromedp.NoFirstRun, chromedp.DisableGPU,
			chromedp.Flag("disable-background-networking", true), chromedp.Flag("disable-dev-shm-usage", true))
		t.Cleanup(cancel)
		ctx, cancel = chromedp.NewContext(ctx)
		t.Cleanup(cancel)
		if err := chromedp.Do(ctx); err != nil {
			t.Fatal("chromium does not start: ", err)
		}
		return ctx
	}
	t.Skip("chromium is not installed, so the page was not tested in a browser")
	return nil
}

// open shows d in a new tab. The test fails if the browser reports a problem.
func open(t *testing.T, browser context.Context, d *demo, width, height int64, scheme string) *tab {
	t.Helper()
	server := httptest.NewServer(d.handler())
	t.Cleanup(server.Close)
	ctx, cancel := chromedp.NewContext(browser)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, time.Minute)
	t.Cleanup(cancel)
	b := &tab{t, ctx}
	if err := chromedp.Listen(ctx, b.listen); err != nil {
		t.Fatal(err)
	}
	b.do(chromedp.EmulateViewport(width, height),
		chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
				{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"},
			}})
			return err
		}),
		chromedp.Navigate(server.URL))
	b.until(`document.getElementById("now").innerText != ""`)
	return b
}

func (b *tab) listen(event any) {
	switch e := event.(type) {
	case *log.EventEntryAdded:
		if e.Entry.Source != log.EntrySourceNetwork { // there is no icon
			b.Error("the browser reports:", e.Entry.Text)
		}
	case *runtime.EventExceptionThrown:
		b.Error("the browser reports:", e.ExceptionDetails.Text)
	}
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.Fatal(err)
	}
}

// until waits until an expression is true in the page.
func (b *tab) until(expression string) {
	b.Helper()
	for {
		ok, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](expression))
		if ok {
			return
		}
		select {
		case <-b.ctx.Done():
			b.Fatalf("never true: %s (%v)", expression, err)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// shows waits until an element has a text.
func (b *tab) shows(id, text string) {
	b.Helper()
	b.until(fmt.Sprintf(`document.getElementById(%q).innerText.includes(%q)`, id, text))
}

func TestBrowser(t *testing.T) {
	browser := chromium(t)
	t.Run("keyboard", func(t *testing.T) {
		b := open(t, browser, newDemo(), 1100, 800, "light")
		b.do(chromedp.KeyEvent("\t"), chromedp.KeyEvent("\t"), chromedp.KeyEvent("\r")) // the second story
		b.shows("now", "while it is being copied")
		b.until(`document.activeElement.value == "story 1"`)
		for _, want := range []string{"a was added", "Worker 1 gets a", "a was added while worker 1 has it"} {
			b.until(`document.querySelector("[value=step]").focus() ?? true`)
			b.do(chromedp.KeyEvent(" "))
			b.shows("now", want)
		}
		b.shows("pause", "Go on")
		b.shows("dirty", "a")
		b.shows("worker1", "dirty")
		b.shows("before", "Worker 1 gets a")
	})
	t.Run("width", func(t *testing.T) {
		for _, width := range []int64{320, 375, 800, 801, 1100} {
			b := open(t, browser, busy(), width, 800, "light")
			b.shows("worker1", "dirty")
			b.until(`[...document.querySelectorAll("button, li")].every((e) => e.getBoundingClientRect().right <= innerWidth)`)
			b.until(fmt.Sprintf(`document.documentElement.scrollWidth == %d`, width))
		}
	})
	t.Run("source", func(t *testing.T) {
		b := open(t, browser, busy(), 800, 600, "dark")
		b.until(`!!(location = document.querySelector("#now a").href)`)
		b.until(`document.getElementById("here")?.getBoundingClientRect().top < 300`)
	})
	// The flag -update writes the pictures.
	t.Run("pictures", func(t *testing.T) {
		for _, scheme := range []string{"light", "dark"} {
			d := newDemo()
			b := open(t, browser, d, 720, 545, scheme)
			d.press("story 1")
			b.until(`(document.querySelector("main").scrollIntoView(), true)`)
			step := func() bool {
				d.mu.Lock()
				defer d.mu.Unlock()
				return d.next(0)
			}
			var frames []image.Image
			for more := true; more; more = step() {
				b.shows("now", d.report[0].Text)
				screenshot, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
				if err != nil {
					t.Fatal(err)
				}
				frame, err := png.Decode(bytes.NewReader(screenshot))
				if err != nil {
					t.Fatal(err)
				}
				frames = append(frames, frame)
			}
			if !*update {
				continue
			}
			file, err := os.Create("play-" + scheme + ".gif")
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(gif.EncodeAll(file, animation(frames)), file.Close()); err != nil {
				t.Error(err)
			}
		}
	})
}

// animation shows each frame for three seconds, in the 256 colors that are most common in them.
func animation(frames []image.Image) *gif.GIF {
	count := make(map[color.Color]int)
	for _, frame := range frames {
		for p := range points(frame) {
			count[frame.At(p.X, p.Y)]++
		}
	}
	colors := slices.SortedFunc(maps.Keys(count), func(a, b color.Color) int { return count[b] - count[a] })
	colors = colors[:min(len(colors), 256)]
	nearest := make(map[color.Color]uint8)
	for c := range count {
		nearest[c] = uint8(color.Palette(colors).Index(c))
	}
	g := new(gif.GIF)
	for _, frame := range frames {
		image := image.NewPaletted(frame.Bounds(), colors)
		for p := range points(frame) {
			image.SetColorIndex(p.X, p.Y, nearest[frame.At(p.X, p.Y)])
		}
		g.Image, g.Delay = append(g.Image, image), append(g.Delay, 300)
	}
	return g
}

func points(i image.Image) iter.Seq[image.Point] {
	return func(yield func(image.Point) bool) {
		for y := range i.Bounds().Dy() {
			for x := range i.Bounds().Dx() {
				yield(image.Pt(x, y))
			}
		}
	}
}

// busy returns a demo with keys in all places. Nothing happens in it by itself.
func busy() *demo {
	d := newDemo()
	for _, command := range []string{"add a", "add b", "get 1", "get 2", "add c", "later d", "add a"} {
		d.do(command)
	}
	return d
}
