// Replaces the suite's image echo-advanced, whose source is not in the conformance module.
// The program is the client if it is executed as `client`, and otherwise the server.
package main

import (
	"log"
	"net/http"
	"os"
	"path/filepath"
)

// receivedRequest is the server's view of a request, and the JSON body of its HTTP response.
type receivedRequest struct {
	Hostname string
	Host     string
	Method   string
	Protocol string
	URL      string
	Headers  http.Header
}

func main() {
	log.SetFlags(0)
	run := runServer
	if filepath.Base(os.Args[0]) == "client" {
		run = runClient
	}
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}
