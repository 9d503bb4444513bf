/** Changes a tree of files at random, and describes one without any of the copier's code. */
import { createHash } from 'node:crypto'
import * as fs from 'node:fs'
import { at } from '../../../base/assert.ts'
import type { Random } from '../../../base/random.ts'
import { makeNode, readXattrs, removeXattr, setXattr } from '../../../host/system-calls.ts'

/** Few names make one path take many types. The last one is not UTF-8. */
const NAMES = ['a', 'a.b', 'line\nbreak', '\u00FF\u00FE']
const LARGE_BYTES = 300_000
const NOTE = 'user.note'

interface Found {
  readonly path: Buffer
  readonly stats: fs.BigIntStats
}

const below = (parent: Buffer, name: string): Buffer =>
  Buffer.concat([parent, Buffer.from(`/${name}`, 'latin1')])

function list(path: Buffer): Found[] {
  const stats = fs.lstatSync(path, { bigint: true })
  const names = stats.isDirectory() ? fs.readdirSync(path, 'latin1').toSorted() : []
  return [{ path, stats }, ...names.flatMap((name) => list(below(path, name)))]
}

/** Returns a line for each file, with its metadata, its content and the first of its names. */
export function describeFiles(root: string): string[] {
  const files = list(Buffer.from(root))
  return files.map(({ path, stats }) => {
    const { mode, uid, gid, mtimeNs, ino } = stats
    const first = files.findIndex((other) => other.stats.ino === ino)
    const xattrs = JSON.stringify([...readXattrs(path)])
    const target = stats.isSymbolicLink() ? fs.readlinkSync(path) : ''
    const content = stats.isFile() ? createHash('sha1').update(fs.readFileSync(path)) : undefined
    const name = path.toString('latin1', root.length)
    return [name, mode, uid, gid, mtimeNs, first, xattrs, target, content?.digest('hex')].join(' ')
  })
}

/** Overwrites a few bytes of a file, and makes it a little longer or shorter. */
export function editFile(path: fs.PathLike, random: Random): void {
  const file = fs.openSync(path, 'r+')
  const { size } = fs.fstatSync(file)
  fs.writeSync(file, random.bytes(100), 0, 100, random.integer(size + 1))
  fs.ftruncateSync(file, Math.max(1, size + random.integer(10_000) - 4_000))
  fs.closeSync(file)
}

/** Makes `count` changes. Symbolic links point to `outside`. Requires root. */
export function changeFiles(
  root: string,
  { random, count, outside }: { random: Random; count: number; outside: string },
): void {
  const pick = <T>(items: readonly T[]): T => at(items, random.integer(items.length))
  for (let change = 0; change < count; change++) {
    const all = list(Buffer.from(root))
    const directory = pick(all.filter(({ stats }) => stats.isDirectory())).path
    const { path: other, stats } = pick(all)
    const path = below(directory, pick(NAMES))
    const replace = (create: () => void) => (): void => {
      for (const { path: old, stats: found } of list(directory).toReversed()) {
        if (!isWithin(old, path)) continue
        if (found.isDirectory()) fs.rmdirSync(old)
        else fs.unlinkSync(old)
      }
      create()
    }
    const isSeparate = !isWithin(path, other) && !isWithin(other, path)
    const hasMode = stats.isFile() || stats.isDirectory()
    const changes = [
      replace(() => undefined),
      replace(() => fs.mkdirSync(path)),
      replace(() => fs.mkdirSync(path)),
      replace(() => fs.writeFileSync(path, random.bytes(random.integer(100)))),
      replace(() => fs.writeFileSync(path, random.bytes(LARGE_BYTES))),
      replace(() => fs.symlinkSync(outside, path)),
      replace(() => makeNode(path, 0o600, { type: 'fifo' })),
      isSeparate && replace(() => fs.renameSync(other, path)),
      isSeparate && !stats.isDirectory() && replace(() => fs.linkSync(other, path)),
      stats.isFile() && (() => editFile(other, random)),
      () => fs.lchownSync(other, random.integer(3), random.integer(3)),
      hasMode && (() => fs.chmodSync(other, pick([0o755, 0o2770, 0o500]))),
      hasMode && (() => toggleNote(other)),
    ]
    pick(changes.filter((apply) => apply !== false))()
  }
}

function isWithin(path: Buffer, parent: Buffer): boolean {
  return `${path.toString('latin1')}/`.startsWith(`${parent.toString('latin1')}/`)
}

function toggleNote(path: Buffer): void {
  if (readXattrs(path).has(NOTE)) removeXattr(path, Buffer.from(NOTE))
  else setXattr(path, NOTE, Buffer.of(0, 255))
}
