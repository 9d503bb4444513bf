import { chownSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { assert } from '../../base/assert.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { requireCapability } from '../classes/runtimes.ts'
import { startTask } from '../testing/executor-conformance.ts'
import { openRemappedFixture } from '../testing/remapped-fixture.ts'
import { StandInBus, tryOpening } from '../testing/stand-in-bus.ts'
import type { PlanOptions } from '../testing/test-plans.ts'
import { DirectoryMirror } from './directory-mirror.ts'

const remapped = await openRemappedFixture()
const containerTest = testUnless(remapped.missing).serial
test.after.always(() => remapped[Symbol.asyncDispose]())

const STICK = '/dev/bus/usb/002/001'

/** Returns a function that updates the container, like a new daemon, and then runs its check. */
async function start(t: ExecutionContext, options: PlanOptions, fixture = remapped.plain()) {
  const { directory } = await startTask(t, fixture, { script: 'exec sleep 999', ...options })
  return async (): Promise<string> => {
    const mirror = await DirectoryMirror.open(directory)
    assert(mirror !== undefined, 'the container has a mirror')
    await mirror.update()
    const limits = { timeoutMs: 60_000, signal: timeoutSignal() }
    return (
      await requireCapability(fixture.executor, 'exec').check(directory, limits)
    ).output.trim()
  }
}

for (const kind of ['ordinary', 'privileged', 'remapped']) {
  containerTest(`${kind} containers follow the devices in a directory`, async (t) => {
    using bus = new StandInBus()
    bus.plugIn('001/001', '60:0')
    const local = { devices: [bus.mapping], isPrivileged: kind === 'privileged' }
    const check = `${tryOpening(STICK)}; stat -c %u:%g:%a /dev/bus/usb/*/*`
    const fixture = kind === 'remapped' ? remapped.fixture() : remapped.plain()
    const update = await start(t, { local, check, container: { ReadOnly: true } }, fixture)
    t.is(await update(), 'missing\n0:0:660')
    bus.unplug('001')
    bus.plugIn('002/001', '1:11')
    t.is(await update(), 'opened\n0:0:660')
    // udev sets the owner only after the kernel has created the node.
    chownSync(join(bus.path, '002/001'), 0, 46)
    t.is(await update(), 'opened\n0:46:660')
  })
}

containerTest('a device number is allowed only while it is in the directory', async (t) => {
  using bus = new StandInBus()
  const check = `[ -c /dev/copy ] || mknod /dev/copy c 1 11; ${tryOpening('/dev/copy')}`
  const update = await start(t, { local: { devices: [bus.mapping] }, check })
  bus.plugIn('001/001', '1:5')
  t.regex(await update(), /not permitted/)
  bus.plugIn('002/001', '1:11')
  t.is(await update(), 'opened')
  bus.unplug('002')
  t.regex(await update(), /not permitted/)
})

containerTest(
  'an unplugged device does not take away access that has another source',
  async (t) => {
    using bus = new StandInBus()
    bus.plugIn('001/001', '1:3')
    bus.plugIn('001/002', '1:11')
    const check = `mknod /dev/copy c 1 11; ${tryOpening('/dev/copy')}; ${tryOpening('/dev/null')}`
    const update = await start(t, {
      local: { devices: [bus.mapping], deviceRules: ['c 1:11 w'] },
      check,
    })
    bus.unplug('001')
    t.is(await update(), 'opened\nopened')
  },
)

containerTest("the host's nodes are left alone if the directory is also mounted", async (t) => {
  using bus = new StandInBus()
  const Mounts = [{ Type: 'bind', Source: bus.path, Target: bus.mapping.target } as const]
  const update = await start(t, {
    local: { devices: [bus.mapping] },
    container: { Mounts },
    check: `ls ${STICK}`,
  })
  bus.plugIn('002/001', '1:11')
  const { ino } = statSync(join(bus.path, '002/001'))
  t.is(await update(), STICK)
  t.is(statSync(join(bus.path, '002/001')).ino, ino)
})

containerTest('a link in the container is not followed', async (t) => {
  using bus = new StandInBus()
  using data = new StandInBus()
  const Mounts = [{ Type: 'bind', Source: data.path, Target: '/data' } as const]
  const update = await start(t, {
    local: { devices: [bus.mapping] },
    container: { Mounts },
    check: 'ln -s /data /dev/bus',
  })
  await update()
  bus.plugIn('002/001', '60:0')
  await t.throwsAsync(update(), { code: 'FAILED_PRECONDITION' })
  t.deepEqual(readdirSync(data.path), [])
})
