import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { writeStandInGpu } from '../testing/stand-in-gpu.ts'
import { SpecDirectories } from './spec-directories.ts'

const base = mkdtempSync(join(tmpdir(), 'skein-cdi-'))
test.after.always(() => rmSync(base, { recursive: true }))

const newDirectory = (): string => mkdtempSync(join(base, 'specs-'))

/** Defines `acme.com/npu=0`, `=1` and so on. */
function writeSpec(path: string, ...edits: readonly object[]): void {
  const devices = edits.map((containerEdits, index) => ({ name: `${index}`, containerEdits }))
  writeFileSync(path, JSON.stringify({ cdiVersion: '1.0.0', kind: 'acme.com/npu', devices }))
}

async function problemOf(specs: SpecDirectories, name: string): Promise<string> {
  const edits = await (await specs.read()).editsFor([name])
  return typeof edits === 'string' ? edits : ''
}

test('devices that overlap get each node and each shared edit once', async (t) => {
  const directory = newDirectory()
  writeStandInGpu(directory)
  const catalogue = await new SpecDirectories([directory]).read()
  const edits = await catalogue.editsFor(['nvidia.com/gpu=1', 'nvidia.com/gpu=all'])
  if (typeof edits === 'string') throw new Error(edits)
  t.deepEqual(
    edits.nodes.map(({ path, access }) => `${path} ${access}`),
    ['/dev/nvidiactl w', '/dev/nvidia1 rwm', '/dev/nvidia0 rwm'],
  )
  t.is(edits.hooks['createRuntime']?.length, 1)
})

test('a device that cannot be applied is refused, and the others in its file work', async (t) => {
  const directory = newDirectory()
  const specs = new SpecDirectories([directory])
  for (const [edits, problem] of [
    [{ intelRdt: { closID: 'a' } }, /npu.json: Skein does not support intelRdt/],
    [{ deviceNodes: [{ path: '/dev/null', speed: 1 }] }, /deviceNodes.0: .* support speed/],
    [{ hooks: [{ hookName: 'later', path: '/bin/sh' }] }, /hooks.0.hookName/],
    [{ env: ['NAME'] }, /NAME=VALUE/],
    [{ deviceNodes: [{ path: '/dev/gone' }] }, /no device at \/dev\/gone; .* regenerate/],
    [{ mounts: [{ hostPath: '/gone.so', containerPath: '/a' }] }, /gone.so does not exist/],
    [{ hooks: [{ hookName: 'poststop', path: '/gone' }] }, /gone does not exist/],
  ] as const) {
    writeSpec(join(directory, 'npu.json'), edits, { env: ['A=1'], mounts: null })
    t.regex(await problemOf(specs, 'acme.com/npu=0'), problem)
    t.is(await problemOf(specs, 'acme.com/npu=1'), '')
  }
})

test('a damaged file is reported and does not hide the others', async (t) => {
  const directory = newDirectory()
  writeStandInGpu(directory)
  const files = { 'a.json': '{"kind', 'b.yaml': 'a: [', 'c.yaml': '', 'd.yaml': 'kind: x' }
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
  const specs = new SpecDirectories([join(base, 'missing'), directory])
  t.is((await specs.read()).problems.length, 4)
  t.is(await problemOf(specs, 'nvidia.com/gpu=all'), '')
  t.regex(await problemOf(specs, 'acme.com/npu=0'), /has nvidia.com\/gpu=0.*a\.json.*d\.yaml/)
})

test('a later directory wins, but two definitions in one directory conflict', async (t) => {
  const [first, second] = [newDirectory(), newDirectory()]
  const specs = new SpecDirectories([first, second])
  for (const name of ['a.json', 'b.yaml']) writeSpec(join(first, name), { env: ['FROM=first'] })
  t.regex(await problemOf(specs, 'acme.com/npu=0'), /both .*a.json and .*b.yaml define it/)
  writeSpec(join(second, 'a.json'), { env: ['FROM=second'] })
  t.like(await (await specs.read()).editsFor(['acme.com/npu=0']), { env: ['FROM=second'] })
})
