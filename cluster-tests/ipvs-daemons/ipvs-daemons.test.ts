/**
 * Runs real daemons and containers on a kernel with IPVS and nftables: one User Mode Linux guest
 * with three hosts and an external client. Each case is reported as a test, and the first test
 * waits for all of them. The first run compiles that kernel, so this is not part of CI; run it with
 * `npm run test:extended -- emulated`.
 */
import { join } from 'node:path'
import { runInUml } from '../guest/uml.ts'
import { debianTest } from '../platforms/debian/debian-test.ts'
import { UML_PARAMETERS, prepare } from '../platforms/debian/hardware.ts'
import { BUILD_FOLDER, buildPackage } from '../platforms/debian/skein-package.ts'
import { DAEMON_CASES } from './cases.ts'
import type { CaseResult } from '../ipvs/run.ts'

const GUEST_TIMEOUT_MS = 1_800_000
/** Includes compiling the kernel. */
const TEST_TIMEOUT_MS = 2 * GUEST_TIMEOUT_MS
/** Enough for three daemons, their containers' files and the kernel, which are all in memory. */
const MEMORY_MIB = 3_072

interface GuestReport {
  readonly results: ReadonlyMap<string, CaseResult>
  /** The guest's other output, which is shown when a case fails. */
  readonly output: string
}

/** Boots the guest and runs all cases in sequence. */
async function runCases(): Promise<GuestReport> {
  const [kernel] = await Promise.all([prepare('kernel', 'built-uml'), buildPackage()])
  const { stdout, stderr, status } = await runInUml(
    {
      tier: 'uml',
      command: [process.execPath, join(import.meta.dirname, 'run-daemons.ts')],
      timeoutMs: GUEST_TIMEOUT_MS,
      memoryMib: MEMORY_MIB,
      environment: {
        // Containers cannot use the guest's other files, which are on an overlay file system.
        TMPDIR: '/run',
        SKEIN_TEST_PATIENCE: '4',
        SKEIN_TEST_PROGRAM: join(BUILD_FOLDER, 'package/usr/bin/skein'),
      },
    },
    [join(kernel, 'linux'), ...UML_PARAMETERS, 'lsm=capability'],
  )
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'))
  if (lines.length === 0) throw new Error(`uml guest: status ${status}\n${stdout}\n${stderr}`)
  const results = lines.map((line) => JSON.parse(line) as CaseResult)
  return {
    results: new Map(results.map((result) => [result.title, result])),
    output: `guest: status ${status}\n${stderr}`,
  }
}

let running: Promise<GuestReport> | undefined
for (const { title } of DAEMON_CASES) {
  debianTest(title, async (t) => {
    t.timeout(TEST_TIMEOUT_MS)
    running ??= runCases()
    const { results, output } = await running
    const result = results.get(title)
    if (result === undefined) {
      const hasFailure = [...results.values()].some(({ isPassed }) => !isPassed)
      return t.fail(
        hasFailure
          ? 'not run: an earlier case failed'
          : `the guest ended before this case\n${output}`,
      )
    }
    for (const note of result.notes) t.log(note)
    t.log(`${Math.round(result.durationMs / 1_000)} s`)
    if (!result.isPassed) t.log(output)
    return t.true(result.isPassed, result.error)
  })
}
