/** Tests the guest harness itself: what a guest can do, and that the host is unaffected. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { GuestError, type GuestResult, type GuestRun, type GuestKind } from './guest-run.ts'
import { guestTest } from './guest-test.ts'
import { runInGuest } from './run-in-guest.ts'

const GUEST_KINDS: readonly GuestKind[] = ['uml', 'qemu']
const TEST_TIMEOUT_MS = 600_000
/** Usually long enough for the guest to boot and print its output. */
const HANG_TIMEOUT_MS: Readonly<Record<GuestKind, number>> = { uml: 20_000, qemu: 60_000 }
/** Number of output lines, enough to fill a pipe many times over. */
const LINES = 60_000

for (const tier of GUEST_KINDS) {
  const tierTest = guestTest(tier)
  const declareTest = (title: string, body: (t: ExecutionContext) => Promise<void>): void => {
    tierTest(`${tier}: ${title}`, async (t) => {
      t.timeout(TEST_TIMEOUT_MS)
      await body(t)
    })
  }
  const run = (script: string, overrides: Partial<GuestRun> = {}): Promise<GuestResult> =>
    runInGuest({ tier, command: ['sh', '-c', script], timeoutMs: TEST_TIMEOUT_MS, ...overrides })

  declareTest(
    'status and output arrive intact, host files are protected, and IPVS is available',
    async (t) => {
      const folder = mkdtempSync(join(tmpdir(), 'skein-guest-test-'))
      const [hostFile, shared] = [join(folder, 'own'), join(folder, 'shared')]
      mkdirSync(shared)
      writeFileSync(hostFile, 'host')
      t.teardown(() => rmSync(folder, { recursive: true }))
      const script = `seq ${LINES}; echo "$WORD" >&2; echo guest >${hostFile}; cat ${hostFile} >&2
      echo guest >${shared}/file; ipvsadm -A -f 1 -s rr && ipvsadm -Sn >&2; sleep 1000 & exit 42`
      const { status, stdout, stderr } = await run(script, {
        writable: [shared],
        environment: { WORD: "it's" },
      })
      t.is(status, 42)
      t.is(stdout, Array.from({ length: LINES }, (_unused, index) => `${index + 1}\n`).join(''))
      t.is(stderr, "it's\nguest\n-A -f 1 -s rr\n")
      t.is(readFileSync(hostFile, 'utf8'), 'host')
      t.is(readFileSync(join(shared, 'file'), 'utf8'), 'guest\n')
    },
  )

  const tag = tier === 'qemu' ? ' (long)' : ''
  declareTest(
    `a guest that hangs is killed, and one that panics raises an error${tag}`,
    async (t) => {
      // A slow machine may kill the guest before it has booted, so the timeout grows until it has.
      const hang = async (timeoutMs: number, attempts: number): Promise<Error> => {
        const hanging = run('echo before; sleep 1000', { timeoutMs })
        const error = await t.throwsAsync(hanging, { instanceOf: GuestError })
        t.true(error.message.includes(`did not end within ${timeoutMs} ms`))
        const isLast = error.message.includes('before') || attempts === 1
        return isLast ? error : hang(2 * timeoutMs, attempts - 1)
      }
      const [timedOut, panicked] = await Promise.all([
        hang(HANG_TIMEOUT_MS[tier], 3),
        t.throwsAsync(run('echo c >/proc/sysrq-trigger; sleep 1000'), { instanceOf: GuestError }),
      ])
      t.regex(timedOut.message, /before/)
      t.regex(panicked.message, /ended without a status/)
    },
  )
}
