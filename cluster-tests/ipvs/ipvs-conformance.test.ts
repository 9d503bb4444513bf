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

/** A line of ava's default reporter. Its TAP reporter can take too long to start in a guest. */
const PASSED_CASE = /^ *[✔√] (.+?)(?: \((?:\d+m )?[\d.]+m?s\))?\r?$/gm

/** Boots the guest and returns ava's output. */
async function runSuite(tier: GuestKind): Promise<string> {
  const { stdout, stderr, status } = await runInGuest({
    tier,
    command: [process.execPath, AVA, '--config', 'cluster-tests/ipvs/ava.config.js', '--no-color'],
    cwd: PROJECT,
    timeoutMs: GUEST_TIMEOUT_MS,
    environment: { SKEIN_GUEST_TIER: tier },
  })
  // If the suite ended early, only its output can explain why.
  if (!TITLES.every((title) => stdout.includes(title))) {
    throw new Error(`${tier} guest: status ${status}\n${stdout}\n${stderr}`)
  }
  return stdout
}

for (const tier of GUEST_KINDS) {
  const tierTest = guestTest(tier)
  const tag = tier === 'qemu' ? ' (long)' : ''
  let running: Promise<string> | undefined
  for (const title of TITLES) {
    tierTest(`${tier}: ${title}${tag}`, async (t) => {
      t.timeout(GUEST_TIMEOUT_MS)
      running ??= retryOnCrash(tier, () => runSuite(tier))
      const output = await running
      const passed = [...output.matchAll(PASSED_CASE)].map(([, name]) => name)
      t.true(passed.includes(title), output)
    })
  }
}
