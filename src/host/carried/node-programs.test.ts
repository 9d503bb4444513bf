/** Unpacks shell scripts in place of Debian's programs and its dynamic linker. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { PROGRAMS, type HostProgram } from '../requirements/programs.ts'
import { LINKER_FILE, commandFile, type CarriedFiles } from './manifest.ts'
import { NodePrograms } from './node-programs.ts'

const CARRIED: readonly HostProgram[] = [PROGRAMS.crun, PROGRAMS.conmon, PROGRAMS.nftables]

/** Returns the files of a release, whose commands print `id` and their arguments. */
function release(id: string): CarriedFiles {
  const read = (path: string): Buffer =>
    Buffer.from(`#!/bin/sh\n${path === LINKER_FILE ? 'shift 4; exec "$@"' : `echo ${id} "$@"`}\n`)
  const hash = (path: string): string => createHash('sha256').update(read(path)).digest('hex')
  const programs = CARRIED.map(({ name, carried: commands = [] }) => {
    const files = [LINKER_FILE, ...commands.map(commandFile)].map((path) => [path, hash(path)])
    return [name, { version: '9', files: Object.fromEntries(files) }]
  })
  return { id, programs: Object.fromEntries(programs), read }
}

function onFullDisk(files: CarriedFiles): CarriedFiles {
  return {
    ...files,
    read() {
      throw new SwarmError('STORAGE_FULL', 'no space')
    },
  }
}

async function createNode(t: ExecutionContext, name = "it's data") {
  const directory = await temporaryDirectory()
  t.teardown(() => directory[Symbol.asyncDispose]())
  const [path, hostPath] = [join(directory.path, name), join(directory.path, 'host')]
  mkdirSync(hostPath)
  return {
    path,
    async start(files: CarriedFiles | undefined): Promise<NodePrograms> {
      const programs = new NodePrograms({ files, log: silentLogger }, { path, hostPath })
      for (const program of CARRIED) await programs.provide(program)
      return programs
    },
    install(command: string, script: string): void {
      writeFileSync(join(hostPath, command), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
    },
    inUse: (): string[] => readdirSync(join(path, 'bin')).toSorted(),
    crun: (): string => execFileSync(join(path, 'bin/crun'), ['a  b'], { encoding: 'utf8' }),
  }
}

test("the host's copy is used unless it is missing, too old or broken", async (t) => {
  const node = await createNode(t)
  node.install('crun', 'echo crun version 1.8')
  node.install('conmon', 'echo conmon version 2.1.6')
  node.install('nft', 'echo nftables v1.0.2')
  await node.start(release('one'))
  t.false(existsSync(node.path))

  node.install('crun', 'exit 127')
  node.install('conmon', 'echo conmon version 2.0.25')
  await node.start(release('one'))
  t.deepEqual(node.inUse(), ['conmon', 'crun'])
  t.is(node.crun(), 'one a  b\n')

  node.install('crun', 'echo crun version 1.8')
  await node.start(release('one'))
  t.deepEqual(node.inUse(), ['conmon'])
})

test('a node stays with runc or with the carried crun, whichever it had first', async (t) => {
  const [withRunc, bare] = [await createNode(t), await createNode(t)]
  await bare.start(release('one'))
  for (const node of [withRunc, bare]) {
    node.install('runc', 'echo runc version 1.0.0')
    await node.start(release('one'))
  }
  t.deepEqual(withRunc.inUse(), ['conmon', 'nft'])
  t.deepEqual(bare.inUse(), ['conmon', 'crun', 'nft'])
})

test('upgrades keep only the previous programs, and a rollback needs no space', async (t) => {
  const node = await createNode(t)
  for (const id of ['one', 'two', 'three']) await node.start(release(id))
  t.is(node.crun(), 'three a  b\n')
  t.deepEqual(readdirSync(node.path).toSorted(), ['bin', 'three', 'two'])
  await node.start(onFullDisk(release('two')))
  t.is(node.crun(), 'two a  b\n')
  await node.start(release('two'))
  t.deepEqual(readdirSync(node.path).toSorted(), ['bin', 'two'])
})

test('a node that cannot unpack keeps its earlier programs, or else says why', async (t) => {
  const node = await createNode(t)
  const message = /^cannot unpack crun into .*: the disk is full$/
  await t.throwsAsync(node.start(onFullDisk(release('one'))), { message })
  await node.start(release('one'))
  for (let start = 0; start < 2; start += 1) await node.start(onFullDisk(release('two')))
  t.is(node.crun(), 'one a  b\n')
  const odd = await createNode(t, 'a:b')
  await t.throwsAsync(odd.start(release('one')), { message: /its path contains ":"/ })
})

test("a renewal spares the disk's reserve, and an old copy on the host is better than none", async (t) => {
  const huge = { ...release('two'), read: () => ({ length: 2 ** 60 }) }
  const node = await createNode(t)
  await node.start(release('one'))
  await node.start(huge)
  t.deepEqual(readdirSync(node.path).toSorted(), ['bin', 'one'])

  const old = await createNode(t)
  for (const command of ['crun', 'conmon', 'nft']) old.install(command, 'echo version 0.1')
  await old.start(huge)
  t.false(existsSync(old.path))
})

test('a plain executable keeps the programs only until the host has its own', async (t) => {
  const node = await createNode(t)
  await node.start(release('one'))
  node.install('nft', '')
  await node.start(undefined)
  t.deepEqual(node.inUse(), ['conmon', 'crun'])
  t.is(node.crun(), 'one a  b\n')
})

test('a running daemon restores deleted programs, and keeps its choice', async (t) => {
  const node = await createNode(t)
  const programs = await node.start(release('one'))
  rmSync(node.path, { recursive: true })
  node.install('crun', 'echo crun version 1.8')
  await programs.provide(PROGRAMS.crun)
  t.is(node.crun(), 'one a  b\n')
})

test('damaged programs are replaced, and intact ones are not written again', async (t) => {
  const node = await createNode(t)
  await node.start(release('one'))
  const inode = (): number => statSync(join(node.path, 'one/libexec/conmon')).ino
  const before = inode()
  writeFileSync(join(node.path, 'one', LINKER_FILE), '')
  writeFileSync(join(node.path, 'one/bin/crun'), '\0\0\0')
  rmSync(join(node.path, 'one/libexec/crun'))
  await node.start(release('one'))
  t.is(node.crun(), 'one a  b\n')
  t.is(inode(), before)
})
