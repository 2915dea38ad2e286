"""Tags the wheel for the binary's platform and for any Python 3."""

import os

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class PlatformTag(BuildHookInterface):
    def initialize(self, version, build_data):
        build_data["tag"] = "py3-none-" + os.environ["WHEEL_PLATFORM"]
        build_data["pure_python"] = False
