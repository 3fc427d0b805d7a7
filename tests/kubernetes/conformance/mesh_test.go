package conformance_test

import (
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"
	reports "sigs.k8s.io/gateway-api/conformance/apis/v1"
	meshtests "sigs.k8s.io/gateway-api/conformance/tests/mesh"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
	"sigs.k8s.io/gateway-api/pkg/features"
)

// The suite ignores mesh features in a GatewayClass. Some mesh tests also need HTTPRoute features from the class.
var meshFeatures = []features.FeatureName{
	features.SupportMesh,
	features.SupportMeshClusterIPMatching,
	features.SupportMeshConsumerRoute,
	features.SupportMeshHTTPRouteBackendRequestHeaderModification,
	features.SupportMeshHTTPRouteNamedRouteRule,
	features.SupportMeshHTTPRouteQueryParamMatching,
	features.SupportMeshHTTPRouteRedirectPath,
	features.SupportMeshHTTPRouteRedirectPort,
	features.SupportMeshHTTPRouteRewritePath,
	features.SupportMeshHTTPRouteSchemeRedirect,
}

var meshNamespaces = []string{suite.MeshNamespace, suite.MeshConsumerNamespace}

const consumerAccount = "consumer"

// joinMesh adds the workloads of the two mesh namespaces to the mesh. It returns the objects that replace object.
//
// The producer's pods need no change. Of the Services that select a pod, the one with the Deployment's name
// gives the service name: echo-v1 or echo-v2.
func joinMesh(object unstructured.Unstructured) ([]map[string]any, error) {
	switch {
	case object.GetKind() == "Namespace" && slices.Contains(meshNamespaces, object.GetName()):
		for _, label := range []string{"connect-inject", "transparent-proxy", "qualified-names"} {
			err := unstructured.SetNestedField(object.Object, "true", "metadata", "labels", "lictor.dev/"+label)
			if err != nil {
				return nil, err
			}
		}
		return []map[string]any{object.Object, allowMeshNamespaces(object.GetName())}, nil

	case object.GetKind() == "Deployment" && object.GetNamespace() == suite.MeshConsumerNamespace:
		// A pod needs a service name to call the mesh. No Service selects this pod, and the
		// ServiceAccount `default` gives no name, so the pod gets its own account.
		account := map[string]any{
			"apiVersion": "v1",
			"kind":       "ServiceAccount",
			"metadata":   map[string]any{"name": consumerAccount, "namespace": object.GetNamespace()},
		}
		err := unstructured.SetNestedField(object.Object, consumerAccount, "spec", "template", "spec", "serviceAccountName")
		return []map[string]any{account, object.Object}, err
	}
	return []map[string]any{object.Object}, nil
}

// allowMeshNamespaces returns intentions that let both mesh namespaces call every service in destination.
func allowMeshNamespaces(destination string) map[string]any {
	var sources []any
	for _, source := range meshNamespaces {
		sources = append(sources, map[string]any{"name": "*", "namespace": source, "action": "allow"})
	}
	return map[string]any{
		"apiVersion": "consul.hashicorp.com/v1alpha1",
		"kind":       "ServiceIntentions",
		"metadata":   map[string]any{"name": "allow-mesh-namespaces", "namespace": destination},
		"spec":       map[string]any{"destination": map[string]any{"name": "*"}, "sources": sources},
	}
}

// summarizeExtendedMeshTests adds the tests that the report omits. A mesh test that needs an extended
// HTTPRoute feature belongs to no profile.
func summarizeExtendedMeshTests(results testResults) {
	core := suite.MeshHTTPConformanceProfile.CoreFeatures.Union(suite.MeshGRPCConformanceProfile.CoreFeatures)
	var status reports.Status
	passedFeatures := sets.New[string]()
	for _, test := range meshtests.MeshConformanceTests {
		if core.HasAll(test.Features...) {
			continue
		}
		switch {
		case results.passed.Has(test.ShortName):
			status.Passed++
			for feature := range sets.New(test.Features...).Difference(core) {
				passedFeatures.Insert(string(feature))
			}
		case results.failed.Has(test.ShortName):
			status.Failed++
			status.FailedTests = append(status.FailedTests, test.ShortName)
		default:
			status.Skipped++
			status.SkippedTests = append(status.SkippedTests, test.ShortName)
		}
	}
	summarizeStatus("Extended mesh tests, including those without a profile", status)
	summarizeNames("features of the passed tests", sets.List(passedFeatures))
}
