/** Fetches the earlier releases that tests need, because the tests run without network access. */
import { RELEASE_COMMITS, earlierRelease, type Release } from '../harness/releases.ts'

for (const release of Object.keys(RELEASE_COMMITS) as Release[]) {
  const program = earlierRelease(release)
  // Only print a warning here. `SKEIN_TEST_MAY_SKIP` decides whether the tests that need this
  // release are skipped or fail.
  if ('reason' in program)
    process.stderr.write(`release ${release} is missing: ${program.reason}\n`)
}
