// Installs Istio's own rules in the current network namespace. With the argument "ambient", these are the rules that
// istio-cni adds to a pod. Any other arguments are those of istio-iptables, the init container of a sidecar.
package main

import (
	"fmt"
	"net/netip"
	"os"

	"istio.io/istio/cni/pkg/config"
	"istio.io/istio/cni/pkg/iptables"
	"istio.io/istio/cni/pkg/scopes"
	"istio.io/istio/pkg/log"
	"istio.io/istio/tools/istio-iptables/pkg/cmd"
	"istio.io/istio/tools/istio-iptables/pkg/dependencies"
)

func installAmbient() error {
	settings := &config.AmbientConfig{
		EnableIPv6:             true,
		HostProbeSNATAddress:   netip.MustParseAddr("169.254.7.127"),
		HostProbeV6SNATAddress: netip.MustParseAddr("fd16:9254:7127:1337:ffff:ffff:ffff:ffff"),
	}
	programs := &dependencies.RealDependencies{}
	_, inPod, err := iptables.NewIptablesConfigurator(settings, settings, programs, programs, iptables.RealNlDeps())
	if err != nil {
		return err
	}
	return inPod.CreateInpodRules(scopes.CNIAgent, config.PodLevelOverrides{})
}

func main() {
	install := cmd.GetCommand(log.DefaultOptions()).Execute
	if len(os.Args) == 2 && os.Args[1] == "ambient" {
		install = installAmbient
	}
	if err := install(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
