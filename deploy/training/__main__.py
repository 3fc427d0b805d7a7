"""The training workload for profile-guided optimization: python3 deploy/training BIN_DIR [--scale FACTOR]"""

import shutil
import sys
from pathlib import Path

if __name__ == "__main__":
    # Keep the source tree clean. Python has already cached this module.
    sys.dont_write_bytecode = True
    shutil.rmtree(Path(__file__).with_name("__pycache__"), ignore_errors=True)

    from phases import main

    sys.exit(main())
