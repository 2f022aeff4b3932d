package browser

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

func TestDebugPageShowsProblemsAsTheyOccur(t *testing.T) {
	tab := newTab(t, 1100, 740)
	page := &debugpage.Page{Title: "Shop queues", StuckAfter: time.Second}
	var orders, invoices typedqueue.RateLimitingQueue[string]
	must(t, debugpage.Watch(page, "orders", &orders.Queue))
	must(t, debugpage.Watch(page, "invoices", &invoices.Queue))
	server := httptest.NewServer(page)
	defer server.Close()

	run(tab, chromedp.Navigate(server.URL))
	tab.waitForText("#summary", "Nothing is stuck")
	tab.waitFor("document.styleSheets.length > 0") // the security policy allows it

	resume := invoices.Pause()
	defer resume()
	invoices.AddAll("march", "april")
	orders.AddAll("apples", "pears", "plums")
	runner := typedqueue.Runner[string]{
		Queue:   &orders,
		Workers: 2,
		Process: ship,
		Logger:  slog.New(slog.DiscardHandler),
	}
	go runner.Run(t.Context())

	tab.waitForText("#paused", "invoices")
	tab.waitForText("#failing", "<html>502 Bad Gateway</html>") // as text, not markup
	tab.waitForText("#postponed", "pears")
	tab.waitForText("#stuck", "plums")
	if *update {
		screenshot := run(tab, chromedp.CaptureScreenshot())
		must(t, os.WriteFile("../../contrib/debugpage/overview.png", screenshot, 0o666))
	}

	tab.click("#queue-invoices")
	tab.waitForText(".ready", "march")
	tab.exec(`document.querySelector("[name=key]").value = "apr"`)
	tab.click("form button")
	tab.waitForText(".ready", "1 matching")

	server.Close()
	tab.waitForText("#notice", "not responding")
}

func ship(ctx context.Context, order string) error {
	switch order {
	case "apples":
		return errors.New("<html>502 Bad Gateway</html>")
	case "pears":
		return typedqueue.RetryAfter(10*time.Minute, errors.New("carrier is busy"))
	default:
		<-ctx.Done()
		return ctx.Err()
	}
}
