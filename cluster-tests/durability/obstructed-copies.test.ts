/** Copies to a volume whose attributes would make an update in place fail halfway. */
import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { CopyNodes } from '../../src/features/volume-copies/testing/copy-nodes.ts'
import { describeFiles } from '../../src/features/volume-copies/testing/random-trees.ts'
import { removeXattr, setXattr } from '../../src/host/system-calls.ts'
import { PowerDisk } from '../harness/power-disk.ts'

const test = testRequiring('root', 'mounts', 'xfs').serial
const ACL_NAME = 'system.posix_acl_access'
/** The mode 755, and read access for the user 1000. */
const ACL = Buffer.from(
  '02000000 01000700ffffffff 02000500e8030000 04000500ffffffff 10000500ffffffff 20000500ffffffff'.replaceAll(
    ' ',
    '',
  ),
  'hex',
)

const OBSTACLES = {
  'an immutable file': ['chattr +i', 'logs/gone'],
  'an append-only file': ['chattr +a', 'table'],
  'an append-only directory': ['chattr +a', 'logs'],
  'a project quota': ['chproj -R 7\nchattr +P', ''],
  'an ACL that the source has removed': ['', ''],
}

for (const [obstacle, [commands = '', path]] of Object.entries(OBSTACLES)) {
  test(`a copy is installed whole in spite of ${obstacle}`, async (t) => {
    using disk = new PowerDisk(400, undefined, 'xfs')
    const [a, b] = ['a', 'b'].map((name) => `${disk.path}/${name}`) as [string, string]
    for (const root of [a, b]) fs.mkdirSync(root)
    await using nodes = await CopyNodes.start({ a, b })
    for (const name of ['table', 'logs/gone']) nodes.write(`a/db/${name}`, 'old')
    const logs = Buffer.from(nodes.path('a/db/logs'))
    setXattr(logs, ACL_NAME, ACL)
    await nodes.copy()
    for (const command of commands.split('\n').filter(Boolean))
      execFileSync('xfs_io', ['-r', '-c', command, nodes.path(`b/db/${path}`)])

    for (const name of ['table', 'added']) nodes.write(`a/db/${name}`, 'newer')
    fs.rmSync(nodes.path('a/db/logs/gone'))
    removeXattr(logs, Buffer.from(ACL_NAME))
    await nodes.copy()
    t.deepEqual(describeFiles(nodes.path('b/db')), describeFiles(nodes.path('a/db')))
    t.deepEqual(await nodes.inspect('b', 'db'), ['copy'])

    const { ino } = fs.statSync(nodes.path('b/db'))
    nodes.write('a/db/table', 'newest')
    await nodes.copy()
    t.is(fs.readFileSync(nodes.path('b/db/table'), 'utf8'), 'newest')
    t.is(fs.statSync(nodes.path('b/db')).ino, ino)
  })
}
