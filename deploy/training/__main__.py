"""The training workload for profile-guided optimization: python3 -B deploy/training BIN_DIR [--scale FACTOR]"""

import sys

from phases import main

sys.exit(main())
