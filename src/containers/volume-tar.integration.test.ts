/** Checks that volume archives keep all metadata, also when GNU tar writes or reads them. */
import { execFileSync } from 'node:child_process'
import { createReadStream, createWriteStream, lstatSync, mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../base/testing/needs.ts'
import { parseAcl } from '../formats/tar/posix-acl.ts'
import { tarEnd, tarMember } from '../formats/tar/tar-writer.ts'
import { readXattrs, setXattr } from '../host/system-calls.ts'
import { stream, temporaryDirectory } from '../image/testing/image-fixtures.ts'
import { packPath } from './tar-out.ts'
import { unpackVolumeFiles } from './volume-tar-in.ts'
import { packVolumeFiles } from './volume-tar-out.ts'

const test = testRequiring('root')

const LONG_NAME = 'ü'.repeat(70)
const TREE_SCRIPT = `
  mkdir shared; echo x >file; chmod 600 file; ln file link; echo y >shared/older
  ln -s file symlink; mkfifo pipe; echo z >program; chown 5:6 program; chmod 4755 program
  truncate -s 50M empty tail; printf end >>tail
  echo start >small; truncate -s 20001 small; printf end >>small
  for block in 0 300 900; do
    echo data | dd of=shared/${LONG_NAME} bs=4096 seek=$block conv=notrunc status=none
  done
  truncate -s 9000001 shared/${LONG_NAME}; touch -d @-86400 pipe`

/** CAP_NET_BIND_SERVICE, in version 2 of the format. */
const CAPABILITY = Buffer.from('0100000200040000000000000000000000000000', 'hex')

function acl(named: string): Uint8Array {
  return parseAcl(`user::rw-,${named},group::---,mask::rw-,other::---`, () => undefined).attribute
}

async function scratch(t: ExecutionContext): Promise<string> {
  const directory = await temporaryDirectory()
  t.teardown(() => directory[Symbol.asyncDispose]())
  return directory.path
}

async function setUp(t: ExecutionContext) {
  const directory = await scratch(t)
  const [source, target] = [join(directory, 'source'), join(directory, 'target')]
  for (const path of [source, target]) mkdirSync(path)
  execFileSync('sh', ['-ec', TREE_SCRIPT], { cwd: source })
  const set = (path: string, name: string, value: Uint8Array): void =>
    setXattr(Buffer.from(join(source, path)), name, value)
  set('file', 'system.posix_acl_access', acl('user:0:r--,user:54321:rw-'))
  set('shared', 'system.posix_acl_default', acl('group:0:rw-'))
  set('file', 'user.a=b%3Dä', Buffer.from([0, 255, 10]))
  set('.', 'user.root', Buffer.from('1'))
  set('program', 'security.capability', CAPABILITY)
  return { source, target, archive: join(directory, 'archive.tar') }
}

function describeTree(root: string, { hasXattrs = true } = {}): unknown[] {
  const names = ['.', ...readdirSync(root, { recursive: true, encoding: 'utf8' }).toSorted()]
  return names.map((name) => {
    const path = join(root, name)
    const stats = lstatSync(path, { bigint: true })
    const { mode, uid, gid, nlink, mtimeNs } = stats
    const xattrs = [...readXattrs(Buffer.from(path))]
      .filter(([key]) => hasXattrs || key.startsWith('system.'))
      .map(([key, value]) => `${key} ${Buffer.from(value).toString('hex')}`)
    const content = stats.isFile() && execFileSync('cksum', [name], { cwd: root }).toString()
    const isSmall = stats.blocks < 200n
    return { name, mode, uid, gid, nlink, mtimeNs, content, isSmall, xattrs: xattrs.toSorted() }
  })
}

test('a restore reproduces ACLs, attributes, holes, links, owners and times', async (t) => {
  const { source, target } = await setUp(t)
  setXattr(Buffer.from(join(source, 'tail')), Buffer.from('user.\u00FF', 'latin1'), Buffer.of(1))
  t.deepEqual(await unpackVolumeFiles(target, packVolumeFiles(source)), [])
  t.deepEqual([...readXattrs(Buffer.from(join(target, 'tail')), 'latin1').keys()], ['user.\u00FF'])
  execFileSync('rm', [join(source, 'tail'), join(target, 'tail')])
  t.deepEqual(describeTree(target).slice(1), describeTree(source).slice(1))
})

for (const flags of [['--acls', '--xattrs', '--xattrs-include=*'], ['--acls']]) {
  const options = { hasXattrs: flags.length > 1 }

  test(`tar -x ${flags.join(' ')} reads a backup`, async (t) => {
    const { source, target, archive } = await setUp(t)
    await pipeline(packVolumeFiles(source), createWriteStream(archive))
    t.true(lstatSync(archive).size < 100_000)
    execFileSync('tar', [...flags, '-xf', archive, '-C', target], { stdio: 'pipe' })
    t.deepEqual(describeTree(target, options), describeTree(source, options))
  })

  test(`a restore reads the output of tar -c ${flags.join(' ')}`, async (t) => {
    const { source, target, archive } = await setUp(t)
    execFileSync('tar', [...flags, '--sparse', '-cf', archive, '-C', source, '.'])
    t.deepEqual(await unpackVolumeFiles(target, createReadStream(archive)), [])
    t.deepEqual(describeTree(target, options), describeTree(source, options))
  })
}

test('a restore reads the archives of earlier releases, which are those of cp', async (t) => {
  const { source, target } = await setUp(t)
  t.deepEqual(await unpackVolumeFiles(target, packPath(source, '/.')), [])
  t.notThrows(() => execFileSync('diff', ['-r', '-x', 'pipe', source, target]))
})

testRequiring('root', 'mounts')(
  'a file system without attributes gives warnings, and the group gains no access',
  async (t) => {
    const { source, target, archive } = await setUp(t)
    await pipeline(packVolumeFiles(source), createWriteStream(archive))
    const program = `
      const { unpackVolumeFiles } = await import('${import.meta.dirname}/volume-tar-in.ts')
      console.log((await unpackVolumeFiles('.', fs.createReadStream('${archive}'))).join('\\n'))`
    const script = 'mount -t ramfs none "$0"; cd "$0"; "$1" -e "$2"; stat -c %a file; cat file'
    const argv = ['-m', 'sh', '-ec', script, target, process.execPath, program]
    const output = execFileSync('unshare', argv, { encoding: 'utf8' })
    t.regex(output, /^\.\/file and 1 other file: the ACL was not restored: .* not support it$/m)
    t.regex(output, /^\.\/: the attribute user\.root was not restored/m)
    t.true(output.endsWith('\n600\nx\n'))
  },
)

test('an ACL entry for an unknown user is reported, and the others are restored', async (t) => {
  const directory = await scratch(t)
  const text = 'user::rw-,user:no-such-user:rw-,user:ann:r--:7,group::---,mask::rw-,other::---'
  const records = new Map([['SCHILY.acl.access', Buffer.from(text)]])
  const archive = Buffer.concat([tarMember({ path: 'file', records }), tarEnd()])
  t.deepEqual(await unpackVolumeFiles(directory, stream(archive)), [
    'file: the ACL entry user:no-such-user:rw- was not restored: this node has no such user or group',
  ])
  t.deepEqual([...readXattrs(Buffer.from(join(directory, 'file'))).values()], [acl('user:7:r--')])
})

test('a volume with more than 64 GiB can be restored', async (t) => {
  const { source, target } = await setUp(t)
  execFileSync('truncate', ['-s', '70G', join(source, 'empty')])
  await unpackVolumeFiles(target, packVolumeFiles(source))
  t.is(lstatSync(join(target, 'empty')).size, 70 * 2 ** 30)
})
