# Source this file before running apt in a test. ava's configuration clears the proxy variables and keeps their values
# only in npm's settings (src/base/testing/proxy-variables.ts).
export http_proxy="${http_proxy:-${npm_config_proxy:-}}"
export https_proxy="${https_proxy:-${npm_config_https_proxy:-}}"
export no_proxy="${no_proxy:-${npm_config_noproxy:-}}"
