package main

import (
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"time"
)

const (
	traceInterval = 200 * time.Millisecond
	// A Service still routes to a pod for a moment after it has stopped, so a request without any response is retried.
	attemptsMax = 10
)

// Each request has its own connection, so that the Service spreads the requests over its pods.
var client = http.Client{
	Timeout:   10 * time.Second,
	Transport: &http.Transport{DisableKeepAlives: true, DialContext: (&net.Dialer{Timeout: time.Second}).DialContext},
}

func sendTraces(distributor, querier string) {
	var written []int
	for id := 0; ; id++ {
		time.Sleep(traceInterval)
		if !request("write", http.MethodPost, distributor, id) {
			continue
		}
		written = append(written, id)
		request("read", http.MethodGet, querier, id)
		request("read", http.MethodGet, querier, written[rand.N(len(written))])
	}
}

// request logs the result, and reports whether the request succeeded. It never retries an error response.
func request(kind, method, host string, id int) bool {
	response, err := send(method, fmt.Sprintf("http://%s/traces/%d", host, id))
	if err != nil {
		log.Printf("%s failed: %v", kind, err)
		return false
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body)
		log.Printf("%s failed: trace %d: %q", kind, id, body)
		return false
	}
	log.Printf("%s ok", kind)
	return true
}

func send(method, url string) (*http.Response, error) {
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		response, err := client.Do(request)
		if err == nil || attempt == attemptsMax {
			return response, err
		}
		time.Sleep(traceInterval)
	}
}
