package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"sigs.k8s.io/gateway-api-conformance-images/echo-basic/grpcechoserver"
)

// runServer serves until SIGTERM. It also does so without ports, because the consumer pod has no arguments.
func runServer(arguments []string) error {
	flags := flag.NewFlagSet("echo-mesh", flag.ExitOnError)
	httpPorts := repeatedFlag(flags, "port", "HTTP port")
	tlsPorts := repeatedFlag(flags, "tls", "HTTP port that uses TLS")
	grpcPorts := repeatedFlag(flags, "grpc", "gRPC port")
	tcpPorts := repeatedFlag(flags, "tcp", "TCP echo port")
	flags.String("crt", "", "ignored; the certificate is self-signed")
	flags.String("key", "", "ignored; the key is generated")
	flags.Parse(arguments)

	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	certificate, err := selfSignedCertificate(hostname)
	if err != nil {
		return err
	}

	stopped := make(chan error)
	start := func(port string, serve func(net.Listener) error) {
		listener, err := net.Listen("tcp", ":"+port)
		if err == nil {
			err = serve(listener)
		}
		stopped <- fmt.Errorf("port %s: %w", port, err)
	}
	for _, port := range *httpPorts {
		server := newHTTPServer(hostname)
		if slices.Contains(*tlsPorts, port) {
			server.TLSConfig = &tls.Config{Certificates: []tls.Certificate{certificate}}
			go start(port, func(listener net.Listener) error { return server.ServeTLS(listener, "", "") })
		} else {
			go start(port, server.Serve)
		}
	}
	for _, port := range *grpcPorts {
		server := grpc.NewServer()
		grpcechoserver.RegisterGrpcEchoServer(server, grpcEcho{hostname: hostname})
		go start(port, server.Serve)
	}
	for _, port := range *tcpPorts {
		go start(port, serveTCP)
	}

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	select {
	case <-signals:
		return nil
	case err := <-stopped:
		return err
	}
}

func repeatedFlag(flags *flag.FlagSet, name, usage string) *[]string {
	var values []string
	flags.Func(name, usage+"; can be repeated", func(value string) error {
		values = append(values, value)
		return nil
	})
	return &values
}

func selfSignedCertificate(hostname string) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	now := time.Now()
	template := &x509.Certificate{DNSNames: []string{hostname}, NotBefore: now, NotAfter: now.AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

func newHTTPServer(hostname string) *http.Server {
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	// A ServeMux would redirect some paths, which would hide a faulty rewrite.
	handler := func(response http.ResponseWriter, request *http.Request) {
		response.Header().Set("Content-Type", "application/json")
		err := json.NewEncoder(response).Encode(receivedRequest{
			Hostname: hostname,
			Host:     request.Host,
			Method:   request.Method,
			Protocol: request.Proto,
			URL:      request.RequestURI,
			Headers:  request.Header,
		})
		if err != nil {
			log.Printf("response to %s: %v", request.RemoteAddr, err)
		}
	}
	return &http.Server{Handler: http.HandlerFunc(handler), Protocols: &protocols}
}

// grpcEcho implements the gRPC service of the gateway tests. The mesh tests match no service or method.
type grpcEcho struct {
	grpcechoserver.UnimplementedGrpcEchoServer
	hostname string
}

func (echo grpcEcho) Echo(ctx context.Context, _ *grpcechoserver.EchoRequest) (*grpcechoserver.EchoResponse, error) {
	received := &grpcechoserver.Assertions{Context: &grpcechoserver.Context{Pod: echo.hostname}}
	received.FullyQualifiedMethod, _ = grpc.Method(ctx)
	headers, _ := metadata.FromIncomingContext(ctx)
	for name, values := range headers {
		for _, value := range values {
			if name == ":authority" {
				received.Authority = value
			} else {
				received.Headers = append(received.Headers, &grpcechoserver.Header{Key: name, Value: value})
			}
		}
	}
	return &grpcechoserver.EchoResponse{Assertions: received}, nil
}

func serveTCP(listener net.Listener) error {
	for {
		connection, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer connection.Close()
			if _, err := io.Copy(connection, connection); err != nil {
				log.Printf("connection from %s: %v", connection.RemoteAddr(), err)
			}
		}()
	}
}
