/** Conformance tests for volume subpaths and submounts, for every executor that supports mounts. */
import { mkdir, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import type { DeclareTest } from '../../base/testing/needs.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { mountsIn } from '../../volumes/volume-mount.ts'
import { readOutput, runTask, type ExecutorFixture } from './executor-conformance.ts'
import { testPlan } from './test-plans.ts'
import type { Program } from './test-programs.ts'

/** Creates a volume with the file `part/word`, and a mount of `part` at `/data`. */
async function makeVolume(fixture: ExecutorFixture): Promise<{ volume: string; mount: MountSpec }> {
  const name = newIdentifier(systemRandom)
  const volume = join(fixture.dataDirectory, 'volumes', name)
  await mkdir(join(volume, 'part'), { recursive: true })
  await writeFile(join(volume, 'part/word'), 'volume\n')
  const VolumeOptions = { Subpath: 'part' }
  return { volume, mount: { Type: 'volume', Source: name, Target: '/data', VolumeOptions } }
}

/** Declares the tests; see `executorConformance`. */
export function subpathConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
): void {
  test(`${name}: a subpath can be mounted read-only and outlives its task`, async (t) => {
    const { volume, mount } = await makeVolume(fixture())
    const Mounts = [mount, { ...mount, Target: '/kept', ReadOnly: true }]
    const program: Program = [
      ['append', '/data/word', 'more'],
      ['print-file', '/kept/word'],
      ['append', '/kept/x', 'more'],
    ]
    const { output } = await runTask(t, fixture(), { program, container: { Mounts } })
    t.deepEqual(output, ['stdout:volume', 'stdout:more', 'stdout:cannot write'])
    t.is(await readFile(join(volume, 'part/word'), 'utf8'), 'volume\nmore\n')
  })

  test(`${name}: a mount below a read-only bind is read-only too`, async (t) => {
    // Linux hosts have a writable file system at /dev/shm, which is usable without privileges.
    const file = `shm/skein-${newIdentifier(systemRandom)}`
    await writeFile(join('/dev', file), 'host\n')
    t.teardown(() => rm(join('/dev', file)))
    const Mounts = [{ Type: 'bind', Source: '/dev', Target: '/host', ReadOnly: true } as const]
    const program: Program = [
      ['print-file', `/host/${file}`],
      ['append', `/host/${file}`, 'more'],
    ]
    const { output } = await runTask(t, fixture(), { program, container: { Mounts } })
    t.deepEqual(output, ['stdout:host', 'stdout:cannot write'])
  })

  test(`${name}: replacing a subpath with a symlink cannot escape the volume`, async (t) => {
    const { executor, dataDirectory } = fixture()
    const { volume, mount } = await makeVolume(fixture())
    const host = join(dataDirectory, newIdentifier(systemRandom))
    await mkdir(host)
    await writeFile(join(host, 'word'), 'host\n')
    const program: Program = [['print-file', '/data/word']]
    const options = { program, container: { Mounts: [mount] } }
    const plan = await testPlan(fixture(), options)
    t.teardown(() => executor.remove(plan.directory))
    await executor.prepare(plan, { signal: timeoutSignal() })
    await rename(join(volume, 'part'), join(volume, 'moved'))
    await symlink(host, join(volume, 'part'))
    const [start] = await Promise.allSettled([executor.start(plan)])
    if (start.status === 'rejected') t.regex(String(start.reason), /"part"/)
    else {
      await executor.wait(plan.directory, { signal: timeoutSignal() })
      t.deepEqual(await readOutput(plan.directory), ['stdout:volume'])
    }
    await executor.remove(plan.directory)
    const remainingMounts = await mountsIn(dataDirectory)
    t.false(remainingMounts.some((point) => point.includes(plan.task.id)))
    t.is(await readFile(join(volume, 'moved/word'), 'utf8'), 'volume\n')
  })
}
