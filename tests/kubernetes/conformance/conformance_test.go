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
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/yaml"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/conformance"
	reports "sigs.k8s.io/gateway-api/conformance/apis/v1"
	"sigs.k8s.io/gateway-api/conformance/tests"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
	"sigs.k8s.io/gateway-api/pkg/features"
)

// build.sh builds this image.
const echoImage = "localhost/lictor-test-echo:1"

// If one of these profiles is selected, all its core tests must run.
var requiredProfiles = []suite.ConformanceProfile{
	suite.GatewayHTTPConformanceProfile,
	suite.GatewayTLSConformanceProfile,
	suite.MeshHTTPConformanceProfile,
	suite.MeshGRPCConformanceProfile,
}

// summary is printed last, after the testing package has listed every subtest.
var summary strings.Builder

// testResults holds the names of the tests that ran.
type testResults struct {
	passed, failed sets.Set[string]
}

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
	var class gateway.GatewayClass
	if err := options.Client.Get(t.Context(), types.NamespacedName{Name: options.GatewayClassName}, &class); err != nil {
		t.Fatal(err)
	}
	if err := selectFeatures(&options.ConfigurableOptions, class.Status.SupportedFeatures); err != nil {
		t.Fatal(err)
	}
	results := testResults{passed: sets.New[string](), failed: sets.New[string]()}
	options.Hook = func(t *testing.T, test suite.ConformanceTest, _ *suite.ConformanceTestSuite) {
		if t.Failed() {
			results.failed.Insert(test.ShortName)
		} else if !t.Skipped() {
			results.passed.Insert(test.ShortName)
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
			if run.SupportedFeatures.Has(features.SupportMesh) {
				summarizeExtendedMeshTests(results)
			}
			for _, profile := range requiredProfiles {
				if slices.Contains(options.ConformanceProfiles, profile.Name) {
					requireCoreTests(t, profile, results.passed)
				}
			}
		})
	}
	if err := run.Run(t, tests.ConformanceTests); err != nil {
		t.Fatal(err)
	}
}

// selectFeatures enables the GatewayClass's features and the mesh features, unless --supported-features is set.
// The features Gateway and Mesh also install base resources, so each is enabled only if its tests are selected.
func selectFeatures(options *suite.ConfigurableOptions, classFeatures []gateway.SupportedFeature) error {
	if options.RunTest != "" {
		// The suite then installs only the base resources of that test.
		options.ConformanceProfiles = nil
	} else if len(options.ConformanceProfiles) == 0 {
		return errors.New("no tests are selected; set --conformance-profiles or --run-test")
	}
	if len(options.SupportedFeatures) > 0 {
		return nil
	}
	supported := sets.New(meshFeatures...)
	for _, feature := range classFeatures {
		supported.Insert(features.FeatureName(feature.Name))
	}
	// The suite adds these two again as core features of the selected profiles.
	options.SupportedFeatures = sets.List(supported.Delete(features.SupportGateway, features.SupportMesh))
	return nil
}

// localManifests returns the suite's manifests, changed so that no pod needs the internet and the mesh pods get sidecars.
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
		if len(object.Object) == 0 {
			continue
		}
		useLocalImages(object.Object)
		objects, err := joinMesh(object)
		if err != nil {
			return nil, err
		}
		for _, object := range objects {
			document, err := json.Marshal(object)
			if err != nil {
				return nil, err
			}
			output = fmt.Appendf(output, "---\n%s\n", document)
		}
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
			} else if strings.Contains(image, "/echo-advanced:") {
				value["image"] = echoImage
				value["command"] = []any{"/bin/echo-mesh"}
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

// requireCoreTests uses the suite's list of tests, because the report omits tests that did not run.
func requireCoreTests(t *testing.T, profile suite.ConformanceProfile, passed sets.Set[string]) {
	var missing []string
	for _, test := range tests.ConformanceTests {
		isCore := profile.CoreFeatures.HasAll(test.Features...)
		if isCore && !passed.Has(test.ShortName) {
			missing = append(missing, test.ShortName)
		}
	}
	if len(missing) > 0 {
		t.Fail()
		fmt.Fprintf(&summary, "Core %s tests that failed, were skipped or did not run: %s\n", profile.Name, strings.Join(missing, ", "))
	}
}
