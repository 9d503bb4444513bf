import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { copyFile, readFile, readdir, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'
import { promisify } from 'node:util'
import test from 'ava'
import { stream, temporaryDirectory } from '../../../image/testing/image-fixtures.ts'
import { BundleFile } from './bundle-file.ts'
import { BundleWriter, PART_BYTES_MIN } from './bundle-writer.ts'
import type { Section } from './part-format.ts'

const run = promisify(execFile)
const head = { manifest: Buffer.from('the manifest'), signature: Buffer.from('the signature') }

async function write(path: string, content: Buffer, partBytes?: number): Promise<Section> {
  await using writer = await BundleWriter.create(path, { partBytes })
  const section = await writer.add(stream(content, 5_000))
  await writer.finish(head)
  return section
}

async function verify(path: string, section: Section): Promise<void> {
  await (await BundleFile.open(path)).verify([section])
}

test('a bundle is a tar archive whose head and sections can be read back', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/shop.skein`
  await using writer = await BundleWriter.create(path)
  const sections = [await writer.add([Buffer.from('one')]), await writer.add([Buffer.from('two')])]
  t.deepEqual((await writer.finish(head)).paths, [path])
  const file = await BundleFile.open(path)
  t.deepEqual(file.head, head)
  const contents = sections.map(async (section) => String(await buffer(file.read(section))))
  t.deepEqual(await Promise.all(contents), ['one', 'two'])
  await file.verify(sections)
  await t.throwsAsync(file.verify(sections.slice(0, 1)), { message: /does not match the manifest/ })
  t.is((await run('tar', ['-xOf', path, 'content'])).stdout, 'onetwo')
})

test('a change anywhere in the file is detected, and so is a wrong length', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/shop.skein`
  const section = await write(path, randomBytes(700))
  const original = await readFile(path)
  const inHead = [head.manifest, head.signature].map((bytes) => original.indexOf(bytes))
  const spread = Array.from({ length: Math.floor(original.length / 61) }, (_, step) => step * 61)
  for (const position of [...inHead, ...spread]) {
    await writeFile(path, original.with(position, (original[position] ?? 0) ^ 1))
    await t.throwsAsync(verify(path, section), { code: 'INVALID_ARGUMENT' }, `byte ${position}`)
  }
  for (const length of [5, 600, 2_000, original.length - 1]) {
    await writeFile(path, original.subarray(0, length))
    await t.throwsAsync(BundleFile.open(path), { message: /shop.skein: the file is truncated/ })
  }
  await writeFile(path, Buffer.concat([original, Buffer.alloc(512)]))
  await t.throwsAsync(BundleFile.open(path), { message: /extra bytes/ })
  await writeFile(path, original.toString('latin1').replace('"version":1', '"version":2'), 'latin1')
  await t.throwsAsync(BundleFile.open(path), { code: 'NEWER_FORMAT', message: /upgrade Skein/ })
})

test('other files are not mistaken for bundles', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/stack.yml`
  await t.throwsAsync(BundleFile.open(path), { code: 'NOT_FOUND', message: /no such file/ })
  await t.throwsAsync(BundleFile.open(directory.path), { message: /not a regular file/ })
  for (const content of ['', 'services: {}\n']) {
    await writeFile(path, content)
    await t.throwsAsync(BundleFile.open(path), { message: /stack.yml: not a Skein bundle/ })
  }
})

test('a split bundle opens by any of its names, in any case', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/shop.skein`
  const content = randomBytes(20_000)
  const largeHead = { ...head, manifest: randomBytes(15_000) }
  await using writer = await BundleWriter.create(path, { partBytes: PART_BYTES_MIN + 100 })
  const section = await writer.add([content])
  const { paths } = await writer.finish(largeHead)
  t.deepEqual(paths, [`${path}.001`, `${path}.002`, `${path}.003`])
  for (const part of paths) t.true((await readFile(part)).length <= PART_BYTES_MIN + 100)
  await rename(`${path}.002`, `${directory.path}/SHOP.SKEIN.002`)
  for (const name of ['shop.skein', 'Shop.Skein', 'shop.skein.003', 'SHOP.SKEIN.002']) {
    const file = await BundleFile.open(`${directory.path}/${name}`)
    t.deepEqual(file.head, largeHead)
    t.deepEqual(await buffer(file.read(section)), content)
  }
})

test('a missing, misordered, truncated, damaged or foreign part is named', async (t) => {
  await using directory = await temporaryDirectory()
  const [path, other] = [`${directory.path}/shop.skein`, `${directory.path}/other.skein`]
  const content = randomBytes(35_000)
  await write(other, randomBytes(35_000), PART_BYTES_MIN)
  const flip = async (part: string): Promise<void> => {
    const bytes = await readFile(part)
    await writeFile(part, bytes.with(5_000, (bytes[5_000] ?? 0) ^ 1))
  }
  const cases: readonly (readonly [() => Promise<void>, RegExp])[] = [
    [() => rm(`${path}.001`), /1 of its 3 parts cannot be found: \S+shop.skein.001;/],
    [() => copyFile(`${path}.003`, `${path}.002`), /shop.skein.002: this file is part 3/],
    [() => truncate(`${path}.002`, 9_000), /shop.skein.002: the file is truncated/],
    [() => flip(`${path}.002`), /shop.skein.002: the content is damaged/],
    [() => copyFile(`${other}.001`, `${path}.001`), /shop.skein.001: this part belongs to another/],
    [() => rename(`${path}.002`, path), /shop.skein: this is only part 2 of 3/],
  ]
  for (const [spoil, message] of cases) {
    const section = await write(path, content, PART_BYTES_MIN)
    await spoil()
    await t.throwsAsync(verify(path, section), { message })
  }
})

test('a bundle replaces all files of an earlier one, but only once it is complete', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/shop.skein`
  const section = await write(path, randomBytes(100))
  {
    await using abandoned = await BundleWriter.create(path, { partBytes: PART_BYTES_MIN })
    await abandoned.add([randomBytes(40_000)])
  }
  t.deepEqual(await readdir(directory.path), ['shop.skein'])
  await verify(path, section)
  await write(path, randomBytes(20_000), PART_BYTES_MIN)
  t.deepEqual(await readdir(directory.path), ['shop.skein.001', 'shop.skein.002'])
  await writeFile(`${path}.007`, 'notes')
  await write(path, randomBytes(100), PART_BYTES_MIN)
  t.deepEqual(await readdir(directory.path), ['shop.skein', 'shop.skein.007'])
})

test('a bad destination is refused, and a size limit suggests splitting', async (t) => {
  await using directory = await temporaryDirectory()
  const path = `${directory.path}/shop.skein`
  await t.throwsAsync(BundleWriter.create(directory.path), { message: /not a regular file/ })
  await t.throwsAsync(BundleWriter.create('/dev/fd/9999'), { message: /not a pipe or a terminal/ })
  await t.throwsAsync(BundleWriter.create(`${path}/x`), { message: /cannot write.*no such file/ })
  await t.throwsAsync(BundleWriter.create(path, { partBytes: 100 }), { message: /at least 16KiB/ })
  const script = `
    const { BundleWriter } = await import(process.argv[1])
    await using writer = await BundleWriter.create(process.argv[2])
    await writer.add([Buffer.alloc(1 << 20)]).catch((error) => console.log(error.message))`
  const program = [process.execPath, '-e', script, import.meta.resolve('./bundle-writer.ts'), path]
  // FAT32 reports its limit with the same error as this one.
  const { stdout } = await run('sh', ['-c', 'ulimit -f 100; exec "$@"', 'sh', ...program])
  t.regex(stdout, /too large for this file system.*--split/)
  t.deepEqual(await readdir(directory.path), [])
})
