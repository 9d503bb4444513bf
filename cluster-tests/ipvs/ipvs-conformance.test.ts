/**
 * Runs the load balancer conformance suite against the IPVS driver in User Mode Linux, and in QEMU
 * where nftables sets the marks. Each kernel boots once and runs the suite with ava. Each case is
 * reported as a test here.
 */
import { join } from 'node:path'
import { conformanceTitles } from '../../src/network/testing/conformance.ts'
import { retryOnCrash } from '../guest/emulation-crash.ts'
import type { GuestKind } from '../guest/guest-run.ts'
import { guestTest } from '../guest/guest-test.ts'
import { runInGuest } from '../guest/run-in-guest.ts'

const PROJECT = join(import.meta.dirname, '../..')
const AVA = join(PROJECT, 'node_modules/ava/entrypoints/cli.js')
/** The suite takes two minutes on an idle machine. */
const GUEST_TIMEOUT_MS = 900_000
const GUEST_KINDS: readonly GuestKind[] = ['uml', 'qemu']

/** The titles that `ipvs/conformance-suite.ts` registers. */
const TITLES: readonly string[] = ['', ', in IPv6'].flatMap((suffix) =>
  conformanceTitles({ driver: 'kernel', suffix }),
)

/** Maps each title to ava's failure output, which is empty if the case passed. */
type Results = ReadonlyMap<string, string>

/** Boots the guest and returns the results by title. */
async function runSuite(tier: GuestKind): Promise<Results> {
  const { stdout, stderr, status } = await runInGuest({
    tier,
    command: [process.execPath, AVA, '--config', 'cluster-tests/ipvs/ava.config.js', '--tap'],
    cwd: PROJECT,
    timeoutMs: GUEST_TIMEOUT_MS,
    environment: { SKEIN_GUEST_TIER: tier },
  })
  const results = parseTap(stdout)
  // If the suite ended early, only its output can explain why.
  if (!TITLES.every((title) => results.has(title))) {
    throw new Error(`${tier} guest: status ${status}\n${stdout}\n${stderr}`)
  }
  return results
}

/** Parses TAP output into titles and the diagnostic lines of each failure. */
function parseTap(text: string): Results {
  const results = new Map<string, string>()
  for (const part of text.split(/^(?=(?:not )?ok \d)/m)) {
    const [first = '', ...lines] = part.split('\n')
    const [, failed, title] = /^(not )?ok \d+ - (.*)$/.exec(first) ?? []
    if (title !== undefined) results.set(title, failed === undefined ? '' : lines.join('\n'))
  }
  return results
}

for (const tier of GUEST_KINDS) {
  const tierTest = guestTest(tier)
  const tag = tier === 'qemu' ? ' (long)' : ''
  let running: Promise<Results> | undefined
  for (const title of TITLES) {
    tierTest(`${tier}: ${title}${tag}`, async (t) => {
      t.timeout(GUEST_TIMEOUT_MS)
      running ??= retryOnCrash(tier, () => runSuite(tier))
      t.is((await running).get(title), '')
    })
  }
}
