package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/net/websocket"
)

// The probes of kubeadm's static pod, but with the kubelet's default threshold for both.
const (
	probeTimeout     = 15 * time.Second
	failureThreshold = 3
)

var probeIntervals = map[string]time.Duration{"/readyz": time.Second, "/livez": 10 * time.Second}

func (r *run) startProbes(name, url string) {
	kubelet := http.Client{Timeout: probeTimeout, Transport: &http.Transport{TLSClientConfig: r.config.TLS}}
	probe := func(path string) error {
		response, err := kubelet.Get(url + path)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", response.Status, body)
		}
		return err
	}
	for path, interval := range probeIntervals {
		go func() {
			failures := 0
			for range time.Tick(interval) {
				if err := probe(path); err == nil {
					failures = 0
				} else if failures++; failures == failureThreshold {
					r.losses.add(name+": "+path+" failed", err)
				}
			}
		}()
	}
}

// startGatewayClients watches the busy keys over HTTP/1.1 and over a WebSocket. Neither client reconnects.
func (r *run) startGatewayClients(url, token string) {
	dial := func() net.Conn {
		_, address, _ := strings.Cut(url, "://")
		conn := must(r.link.dial(forever, address))
		if r.config.TLS != nil {
			return tls.Client(conn, r.config.TLS)
		}
		return conn
	}
	create := must(json.Marshal(map[string]any{
		"create_request": map[string][]byte{"key": []byte(r.prefix + "busy"), "range_end": []byte(r.prefix + "busz")},
	}))
	request := must(http.NewRequest(http.MethodPost, url+"/v3/watch", bytes.NewReader(create)))
	config := must(websocket.NewConfig(strings.Replace(url, "http", "ws", 1)+"/v3/watch", url))
	if token != "" {
		request.Header.Set("Authorization", token)
		config.Protocol = []string{"Bearer", token}
	}

	dialHTTP := func(context.Context, string, string) (net.Conn, error) { return dial(), nil }
	transport := http.Transport{DialContext: dialHTTP, DialTLSContext: dialHTTP}
	lines := bufio.NewReader(must(transport.RoundTrip(request)).Body)
	r.holdJSONWatch("gateway client: watch", func() ([]byte, error) { return lines.ReadBytes('\n') })

	socket := must(websocket.NewClient(config, dial()))
	must(socket.Write(create))
	// This library returns each frame as a message, so it cannot read a fragmented event.
	r.holdJSONWatch("WebSocket client: watch", func() (frame []byte, err error) {
		err = websocket.Message.Receive(socket, &frame)
		return frame, err
	})
}

func (r *run) holdJSONWatch(name string, receive func() ([]byte, error)) {
	if created := string(must(receive())); !strings.Contains(created, "created") || strings.Contains(created, "canceled") {
		panic(name + " was not created: " + created)
	}
	r.losses.await(name+" fell silent", func() {
		for {
			var response struct {
				Result struct {
					Canceled bool
					Events   []struct{ Kv struct{ Value []byte } }
				}
				Error any
			}
			message, err := receive()
			if err == nil && json.Unmarshal(message, &response) != nil {
				r.losses.add(name+" got a partial message", fmt.Sprint(len(message), " bytes"))
			}
			if err != nil || response.Error != nil || response.Result.Canceled {
				r.losses.add(name+" failed", fmt.Sprintf("%v %.200s", err, message))
				return
			}
			for _, event := range response.Result.Events {
				if string(event.Kv.Value) == lastValue {
					return
				}
			}
		}
	})
}
