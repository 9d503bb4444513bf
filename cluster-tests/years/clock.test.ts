/** Checks that the time floor sees the simulated clocks, on which the whole suite depends. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { MachineClock, buildClockLibrary } from './clock.ts'

const PRINT_YEAR = `import { kernelSynchronisedMs } from '${import.meta.resolve('../../src/host/time-floor.ts')}'
  process.stdout.write(String(new Date(kernelSynchronisedMs()).getUTCFullYear()))`

test('only a synchronised simulated clock gives its time', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-clock-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  buildClockLibrary(directory)
  const clock = new MachineClock(directory, 'n1')
  const years = [true, false].map((isSynchronised) => {
    clock.reset(Date.UTC(2031, 5), { isSynchronised })
    const args = ['--input-type=module', '--eval', PRINT_YEAR]
    return execFileSync(process.execPath, args, { argv0: 'skein', env: clock.env }).toString()
  })
  t.deepEqual(years, ['2031', 'NaN'])
})
