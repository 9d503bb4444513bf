import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { addToToolPath } from '../../host/search-path.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { isHostStopping } from './host-stopping.ts'

const CASES = [
  ['answers slowly that it is stopping', 'sleep 1; echo stopping; exit 1', true],
  ['answers slowly that it is running', 'sleep 1; echo running', false],
  ['reports failed units', 'echo degraded; exit 1', false],
  ['cannot find out', 'echo unknown; exit 1', true],
  ['is killed before it answers', 'kill -KILL $$', true],
] as const

for (const [behaviour, script, isStopping] of CASES) {
  const outcome = isStopping ? 'is shutting down' : 'stays up'
  test.serial(`the machine ${outcome} if systemctl ${behaviour}`, async (t) => {
    await using directory = await temporaryDirectory()
    writeFileSync(join(directory.path, 'systemctl'), `#!/bin/sh\n${script}`, { mode: 0o755 })
    using _path = addToToolPath(directory.path)
    t.is(await isHostStopping(directory.path), isStopping)
    t.false(await isHostStopping(join(directory.path, 'absent')), 'without systemd')
  })
}
