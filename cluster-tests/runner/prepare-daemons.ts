/** Fetches the earlier releases that tests need, before they run without outside access. */
import { RELEASE_COMMITS, earlierRelease } from '../harness/releases.ts'
import type { Release } from '../harness/releases.ts'

for (const release of Object.keys(RELEASE_COMMITS) as Release[]) {
  const found = earlierRelease(release)
  // The tests that need it are skipped or fail, as `SKEIN_TEST_MAY_SKIP` says.
  if ('reason' in found) process.stderr.write(`release ${release} is missing: ${found.reason}\n`)
}
