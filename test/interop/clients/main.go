// Command clients uses a ring as its users do, and logs one line for each result.
//
//	clients traces DISTRIBUTOR QUERIER    writes five traces a second, and reads each one and a random earlier one (traces.go)
//	clients alerts SERVICE REPLICAS       fires an alert every five seconds, and receives Alertmanager's pages (alerts.go)
package main

import (
	"log"
	"os"
	"strconv"
)

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds | log.LUTC)
	switch {
	case len(os.Args) == 4 && os.Args[1] == "traces":
		sendTraces(os.Args[2], os.Args[3])
	case len(os.Args) == 4 && os.Args[1] == "alerts":
		replicas, err := strconv.Atoi(os.Args[3])
		if err != nil {
			log.Fatal(err)
		}
		go fireAlerts(os.Args[2], replicas)
		receivePages()
	default:
		log.Fatal("usage: clients traces DISTRIBUTOR QUERIER | clients alerts SERVICE REPLICAS")
	}
}
