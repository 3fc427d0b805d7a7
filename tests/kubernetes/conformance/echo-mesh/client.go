package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"sigs.k8s.io/gateway-api-conformance-images/echo-basic/grpcechoserver"
)

// The suite has no timeout for the client, and retries a request for 30 seconds.
const requestTimeout = 5 * time.Second

// The suite searches for these fields anywhere in the output, so they must not occur in a value.
var parsedField = regexp.MustCompile(
	`((?i:X-Request-Id)|Alpn|Cluster|Host|Hostname|IP|Method|Proto|RequestHeader|ResponseHeader|ServicePort|ServiceVersion|StatusCode|URL)=`)

type response struct {
	status  int
	headers http.Header
	// received is nil if the response is not from the echo server, such as a sidecar's redirect.
	received *receivedRequest
	body     []byte
}

// A sender reuses its connection, so a batch shows whether weights apply to each request.
type sender func(context.Context) (response, error)

func runClient(arguments []string) error {
	if len(arguments) == 0 {
		return errors.New("usage: client URL [--method=METHOD] [-H NAME:VALUE]... [--count=N]")
	}
	flags := flag.NewFlagSet("client URL", flag.ExitOnError)
	method := flags.String("method", http.MethodGet, "HTTP method")
	count := flags.Uint("count", 1, "number of requests")
	headerLines := repeatedFlag(flags, "H", "request header as NAME:VALUE")
	flags.Parse(arguments[1:])

	target, err := url.Parse(arguments[0])
	if err != nil {
		return err
	}
	host, headers := target.Host, http.Header{}
	for _, line := range *headerLines {
		name, value, hasValue := strings.Cut(line, ":")
		if !hasValue {
			return fmt.Errorf("header %q is not NAME:VALUE", line)
		}
		if value = strings.TrimSpace(value); strings.EqualFold(name, "Host") {
			host = value
		} else {
			headers.Add(name, value)
		}
	}

	var send sender
	switch target.Scheme {
	case "http":
		send, err = newHTTPSender(target, *method, host, headers)
	case "grpc":
		send, err = newGRPCSender(target, host, headers)
	default:
		err = fmt.Errorf("URL %q must start with http:// or grpc://", target)
	}
	if err != nil {
		return err
	}

	for range *count {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		response, err := send(ctx)
		cancel()
		if err != nil {
			// The suite discards the output of a failed command. The missing StatusCode fails the request instead.
			printField("Error", strconv.Quote(err.Error()))
			break
		}
		printResponse(response)
	}
	return nil
}

func newHTTPSender(target *url.URL, method, host string, headers http.Header) (sender, error) {
	request, err := http.NewRequest(method, target.String(), nil)
	if err != nil {
		return nil, err
	}
	request.Host, request.Header = host, headers
	// Unlike a Client, a Transport does not follow redirects.
	transport := &http.Transport{DisableCompression: true}
	return func(ctx context.Context) (response, error) {
		reply, err := transport.RoundTrip(request.Clone(ctx))
		if err != nil {
			return response{}, err
		}
		defer reply.Body.Close()
		result := response{status: reply.StatusCode, headers: reply.Header}
		result.body, err = io.ReadAll(reply.Body)
		var received receivedRequest
		if json.Unmarshal(result.body, &received) == nil && received.Hostname != "" {
			result.received = &received
		}
		return result, err
	}, nil
}

func newGRPCSender(target *url.URL, host string, headers http.Header) (sender, error) {
	// The default resolver would also query TXT records.
	connection, err := grpc.NewClient("passthrough:///"+target.Host,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(host), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	client := grpcechoserver.NewGrpcEchoClient(connection)
	requestHeaders := metadata.MD{}
	for name, values := range headers {
		requestHeaders.Append(name, values...)
	}
	return func(ctx context.Context) (response, error) {
		var responseHeaders metadata.MD
		ctx = metadata.NewOutgoingContext(ctx, requestHeaders)
		reply, err := client.Echo(ctx, &grpcechoserver.EchoRequest{}, grpc.Header(&responseHeaders))
		if err != nil {
			return response{}, err
		}
		assertions := reply.GetAssertions()
		received := receivedRequest{
			Hostname: assertions.GetContext().GetPod(),
			Host:     assertions.GetAuthority(),
			Method:   http.MethodPost,
			Protocol: "GRPC",
			URL:      assertions.GetFullyQualifiedMethod(),
			Headers:  http.Header{},
		}
		for _, header := range assertions.GetHeaders() {
			received.Headers.Add(header.GetKey(), header.GetValue())
		}
		// The suite expects the HTTP status 200 for the gRPC status OK.
		return response{status: http.StatusOK, headers: http.Header(responseHeaders), received: &received}, nil
	}, nil
}

// printResponse prints the format of the suite's utils/echo/parse.go. An empty line ends a response.
func printResponse(response response) {
	printField("StatusCode", strconv.Itoa(response.status))
	printHeaders("ResponseHeader", response.headers)
	if received := response.received; received != nil {
		printField("Hostname", received.Hostname)
		printField("Host", received.Host)
		printField("Method", received.Method)
		printField("Proto", received.Protocol)
		printField("URL", received.URL)
		printHeaders("RequestHeader", received.Headers)
	} else {
		printField("Body", strconv.Quote(string(response.body)))
	}
	fmt.Println()
}

func printHeaders(field string, headers http.Header) {
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		for _, value := range headers[name] {
			printField(field, name+":"+value)
		}
	}
}

func printField(field, value string) {
	fmt.Printf("%s=%s\n", field, parsedField.ReplaceAllString(value, "${1}%3D"))
}
