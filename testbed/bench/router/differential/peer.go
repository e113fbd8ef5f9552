// Go's server and client for the differential test. `differential.rs` describes the contract.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

func serve(w http.ResponseWriter, r *http.Request) {
	path := r.URL.Path[1:]
	if status, err := strconv.Atoi(path); err == nil {
		w.WriteHeader(status)
		return
	}
	switch path {
	case "echo":
		query, _ := url.PathUnescape(r.URL.RawQuery)
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s%s", query, body)
		return
	case "cookies":
		for number := 0; number < 150; number++ {
			w.Header().Add("Set-Cookie", fmt.Sprintf("c%d=v", number))
		}
	case "twice":
		w.Header()["Content-Length"] = []string{"4", "4"}
	case "interim":
		for number := 0; number < 20; number++ {
			w.WriteHeader(http.StatusEarlyHints)
		}
	}
	fmt.Fprint(w, "do")
	w.(http.Flusher).Flush()
	fmt.Fprint(w, "ne")
}

func request(client *http.Client, words []string) (string, error) {
	size, _ := strconv.Atoi(words[2])
	r, err := http.NewRequest(words[0], words[1], bytes.NewReader(bytes.Repeat([]byte("u"), size)))
	if err != nil {
		return "", err
	}
	switch words[3] {
	case "chunked":
		r.ContentLength = -1
	case "expect":
		r.Header.Set("Expect", "100-continue")
	}
	response, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	length, err := io.Copy(io.Discard, response.Body)
	return fmt.Sprint(response.StatusCode, length), err
}

func main() {
	if len(os.Args) > 1 {
		log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], http.HandlerFunc(serve)))
	}
	client := newClient()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		done := make(chan string, 1)
		go func(client *http.Client, words []string) {
			result, err := request(client, words)
			if err != nil {
				result = err.Error()
			}
			done <- result
		}(client, strings.Fields(lines.Text()))
		select {
		case result := <-done:
			fmt.Println(result)
		// The HTTP/2 client of Go 1.19 can deadlock, and its own timeout with it.
		case <-time.After(10 * time.Second):
			fmt.Println("timed out")
			client = newClient()
		}
	}
}

func newClient() *http.Client {
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig:       &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2:     true,
		ExpectContinueTimeout: time.Second,
	}}
}
