/**
 * Keeps the machine's proxy out of tests. Daemons, curl and Docker's clients would send it their
 * requests for test addresses, which it cannot reach.
 */

/** The npm setting that replaces each variable. Some tests install an earlier release with npm. */
const NPM_SETTINGS = {
  HTTP_PROXY: 'npm_config_proxy',
  HTTPS_PROXY: 'npm_config_https_proxy',
  NO_PROXY: 'npm_config_noproxy',
  ALL_PROXY: undefined,
}

/** Returns the environment variables for ava's configuration, which cannot unset any. */
export function withoutProxies(): Readonly<Record<string, string>> {
  const overrides: Record<string, string> = {}
  for (const [name, setting] of Object.entries(NPM_SETTINGS)) {
    for (const variable of [name, name.toLowerCase()]) {
      const value = process.env[variable]
      if (!value) continue
      overrides[variable] = ''
      if (setting !== undefined && !process.env[setting]) overrides[setting] = value
    }
  }
  return overrides
}
