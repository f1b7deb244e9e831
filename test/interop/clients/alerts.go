package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"
)

const alertInterval = 5 * time.Second

// fireAlerts sends each alert to every replica, as Prometheus does. Unlike Prometheus, it sends an alert only once, so it
// skips the moments in which a replica is down.
func fireAlerts(service string, replicas int) {
	for id := 0; ; id++ {
		time.Sleep(alertInterval)
		addresses, _ := net.LookupHost(service)
		if len(addresses) != replicas || !areReady(addresses) {
			continue
		}
		log.Printf("fired alert%d", id)
		alert := fmt.Sprintf(`[{"labels": {"alertname": "alert%d"}}]`, id)
		for _, address := range addresses {
			response, err := client.Post("http://"+address+":9093/api/v2/alerts", "application/json", strings.NewReader(alert))
			if err != nil {
				log.Printf("not delivered: %v", err)
				continue
			}
			response.Body.Close()
		}
	}
}

func areReady(addresses []string) bool {
	for _, address := range addresses {
		response, err := client.Get("http://" + address + ":9093/-/ready")
		if err != nil {
			return false
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return false
		}
	}
	return true
}

// receivePages is Alertmanager's webhook receiver.
func receivePages() {
	log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var page struct{ GroupLabels map[string]string }
		if err := json.NewDecoder(r.Body).Decode(&page); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		log.Printf("paged %s from %s", page.GroupLabels["alertname"], r.RemoteAddr)
	})))
}
