/**
 * The result of scanning one section of a tree, compressed. To spare the disk, a pack that
 * resembles an earlier one is stored as the difference from that base.
 */
import { randomBytes } from 'node:crypto'
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { totalBytes } from '../../base/numbers.ts'
import { compress, textOf, type Block, type StoredText } from './entry-list.ts'
import { FILE_SCAN_CODEC, type FileScan } from './scanned-files.ts'

const ID_BYTES = 9
/** A larger difference, relative to the whole pack, starts a new base. */
const DIFFERENCE_SHARE_MAX = 1 / 8

export type ScannedFile = readonly [inode: string, scan: FileScan]

export interface PackTexts {
  /** The ID of a difference begins with that of its base. */
  readonly id: string
  /** The section's part of the manifest. */
  readonly blocks: readonly Block[]
  readonly files: StoredText
}

export interface Pack extends PackTexts {
  /** The base is never a difference itself. */
  readonly difference?: { readonly base: Pack; readonly texts: PackTexts }
}

export function pack(
  blocks: readonly Block[],
  files: readonly ScannedFile[],
  previous: Pack | undefined,
): Pack {
  const lines = files.map(([inode, scan]) => `${inode}=${FILE_SCAN_CODEC.encode(scan)}\n`)
  const whole = {
    id: randomBytes(ID_BYTES).toString('base64'),
    blocks: blocks.map(({ entries, ...block }) =>
      entries === undefined ? block : { ...block, ...compress(block.stored) },
    ),
    files: compress(Buffer.from(lines.join(''), 'latin1')),
  }
  if (previous === undefined) return whole
  const base = previous.difference?.base ?? previous
  const [id, dictionary] = [`${base.id} ${whole.id}`, dictionaryOf(base)]
  const texts = mapTexts({ ...whole, id }, (text) =>
    Buffer.from(zstdCompressSync(textOf(text), { dictionary })),
  )
  if (storedBytes(texts) > storedBytes(whole) * DIFFERENCE_SHARE_MAX) return whole
  return { ...whole, id, difference: { base, texts } }
}

export function unpack({ files }: PackTexts): readonly ScannedFile[] {
  const lines = textOf(files).toString('latin1').split('\n').slice(0, -1)
  return lines.map((line) => {
    const end = line.indexOf('=')
    return [line.slice(0, end), FILE_SCAN_CODEC.decode(line.slice(end + 1))]
  })
}

/** Returns the pack's own ID if it is not a difference. */
export function baseIdOf(id: string): string {
  return id.replace(/ .*/, '')
}

export function applyDifference(texts: PackTexts, base: Pack): Pack {
  const dictionary = dictionaryOf(base)
  const restore = ({ stored }: StoredText): Buffer =>
    compress(zstdDecompressSync(stored, { dictionary })).stored
  return { ...mapTexts(texts, restore), difference: { base, texts } }
}

/** @yields what has to be stored for some packs, each base before its differences */
export function* storedForms(packs: Iterable<Pack>): Generator<PackTexts> {
  const ids = new Set<string>()
  for (const each of packs) {
    const { difference } = each
    const whole = difference?.base ?? each
    if (!ids.has(whole.id)) yield whole
    ids.add(whole.id)
    if (difference !== undefined) yield difference.texts
  }
}

export function mapTexts(texts: PackTexts, convert: (text: StoredText) => Buffer): PackTexts {
  const blocks = texts.blocks.map((block) => ({ ...block, stored: convert(block) }))
  return { id: texts.id, blocks, files: { ...texts.files, stored: convert(texts.files) } }
}

export function storedBytes({ blocks, files }: PackTexts): number {
  return totalBytes([...blocks, files].map(({ stored }) => ({ sizeBytes: stored.length })))
}

function dictionaryOf({ blocks, files }: Pack): Buffer {
  return Buffer.concat([...blocks, files].map((text) => textOf(text)))
}
