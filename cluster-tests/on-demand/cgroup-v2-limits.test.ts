/** Checks the limits and usage of real containers under cgroup v2, with each OCI runtime. */
import { join } from 'node:path'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { guestTest } from '../guest/guest-test.ts'
import { runInGuest } from '../guest/run-in-guest.ts'

const PROGRAM = join(import.meta.dirname, 'print-limits.ts')

for (const runtime of ['crun', 'runc']) {
  const missing = runtime === 'runc' ? firstMissing('runc') : undefined
  const test = missing === undefined ? guestTest('uml') : testUnless(missing).serial
  test(`${runtime} sets and updates limits with cgroup v2 (long)`, async (t) => {
    t.timeout(300_000)
    const command = [process.execPath, PROGRAM, runtime]
    const { status, stdout, stderr } = await runInGuest({ tier: 'uml', command, modules: ['loop'] })
    t.is(status, 0, stderr)
    const io = 'rbps=1000000 wbps=2000000 riops=300 wiops=400'
    t.deepEqual(stdout.trim().split(/\r?\n/), [
      `memory=67108864 swap=67108864 pids=50 cpu=max 100000 ${io}`,
      `memory=134217728 swap=0 pids=max cpu=50000 100000 ${io}`,
      `memory=134217728 swap=max pids=max cpu=50000 100000 ${io}`,
    ])
  })
}
