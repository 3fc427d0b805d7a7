// Runs the Gateway API conformance suite on the test cluster. Start it with ../conformance.sh.
package conformance_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/gateway-api/conformance"
	reports "sigs.k8s.io/gateway-api/conformance/apis/v1"
	"sigs.k8s.io/gateway-api/conformance/tests"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
)

// build.sh builds this image.
const echoImage = "localhost/lictor-test-echo:1"

// summary is printed last, after the testing package has listed every subtest.
var summary strings.Builder

func TestMain(m *testing.M) {
	status := m.Run()
	fmt.Print(summary.String())
	os.Exit(status)
}

func TestConformance(t *testing.T) {
	options := conformance.DefaultOptions(t)
	manifests, err := localManifests()
	if err != nil {
		t.Fatal(err)
	}
	options.ManifestFS = []fs.FS{manifests}
	passed := sets.New[string]()
	options.Hook = func(t *testing.T, test suite.ConformanceTest, _ *suite.ConformanceTestSuite) {
		if !t.Failed() && !t.Skipped() {
			passed.Insert(test.ShortName)
		}
	}
	// The hook is not synchronized, and parallel tests would overload a small machine.
	options.DisableParallelTests = true

	run, err := suite.NewConformanceTestSuite(options)
	if err != nil {
		t.Fatal(err)
	}
	run.Setup(t, tests.ConformanceTests)
	if options.RunTest == "" {
		// The report is available only after the cleanup that Run registers.
		t.Cleanup(func() {
			summarize(t, run)
			requireCoreHTTPTests(t, passed)
		})
	}
	if err := run.Run(t, tests.ConformanceTests); err != nil {
		t.Fatal(err)
	}
}

// localManifests returns the suite's manifests, changed so that no pod needs the internet.
func localManifests() (fs.FS, error) {
	files := fstest.MapFS{}
	err := fs.WalkDir(conformance.Manifests, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".yaml") {
			return err
		}
		original, err := conformance.Manifests.ReadFile(path)
		if err != nil {
			return err
		}
		changed, err := localizeManifest(original)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		files[path] = &fstest.MapFile{Data: changed}
		return nil
	})
	return files, err
}

func localizeManifest(manifest []byte) ([]byte, error) {
	var output []byte
	decoder := yaml.NewYAMLToJSONDecoder(bytes.NewReader(manifest))
	for {
		var object unstructured.Unstructured
		if err := decoder.Decode(&object.Object); errors.Is(err, io.EOF) {
			return output, nil
		} else if err != nil {
			return nil, err
		}
		// Only UDP tests use CoreDNS, and its configuration names public resolvers.
		if len(object.Object) == 0 || object.GetName() == "coredns" {
			continue
		}
		useLocalImages(object.Object)
		document, err := json.Marshal(object.Object)
		if err != nil {
			return nil, err
		}
		output = fmt.Appendf(output, "---\n%s\n", document)
	}
}

// useLocalImages changes every container in value, whatever the kind of its workload.
func useLocalImages(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			useLocalImages(item)
		}
	case map[string]any:
		if image, isContainer := value["image"].(string); isContainer {
			value["imagePullPolicy"] = "Never"
			if strings.Contains(image, "/echo-basic:") {
				value["image"] = echoImage
			}
		}
		for _, field := range value {
			useLocalImages(field)
		}
	}
}

func summarize(t *testing.T, run *suite.ConformanceTestSuite) {
	report, err := run.Report()
	if err != nil {
		t.Error(err)
		return
	}
	slices.SortFunc(report.ProfileReports, func(a, b reports.ProfileReport) int {
		return strings.Compare(a.Name, b.Name)
	})
	fmt.Fprintf(&summary, "\nGateway API %s, %s channel\n", report.GatewayAPIVersion, report.GatewayAPIChannel)
	for _, profile := range report.ProfileReports {
		summarizeStatus(profile.Name+" core", profile.Core)
		if extended := profile.Extended; extended != nil {
			summarizeStatus(profile.Name+" extended", extended.Status)
			summarizeNames("supported features", extended.SupportedFeatures)
			summarizeNames("unsupported features", extended.UnsupportedFeatures)
		}
	}
}

func summarizeStatus(title string, status reports.Status) {
	fmt.Fprintf(&summary, "%s: %d passed, %d failed, %d skipped\n", title, status.Passed, status.Failed, status.Skipped)
	summarizeNames("failed", status.FailedTests)
	summarizeNames("skipped", status.SkippedTests)
}

func summarizeNames(title string, names []string) {
	if len(names) > 0 {
		fmt.Fprintf(&summary, "  %s: %s\n", title, strings.Join(names, ", "))
	}
}

// requireCoreHTTPTests uses the suite's list of tests, because the report omits tests that did not run.
func requireCoreHTTPTests(t *testing.T, passed sets.Set[string]) {
	var missing []string
	for _, test := range tests.ConformanceTests {
		isCore := suite.GatewayHTTPConformanceProfile.CoreFeatures.HasAll(test.Features...)
		if isCore && !passed.Has(test.ShortName) {
			missing = append(missing, test.ShortName)
		}
	}
	if len(missing) > 0 {
		t.Fail()
		fmt.Fprintf(&summary, "Core HTTP tests that failed, were skipped or did not run: %s\n", strings.Join(missing, ", "))
	}
}
