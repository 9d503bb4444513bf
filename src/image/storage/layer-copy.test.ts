import { execFileSync } from 'node:child_process'
import { chmodSync, lstatSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import test from 'ava'
import * as fc from 'fast-check'
import { copyLayers } from './layer-copy.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'

const NEVER = new AbortController().signal

/** What a layer says of one path. */
type Change =
  | { readonly type: 'file'; readonly text: string }
  | { readonly type: 'directory'; readonly isOpaque: boolean }
  | { readonly type: 'hidden' }

type Layer = ReadonlyMap<string, Change>

const name = fc.constantFrom('a', 'b', 'c')
const path = fc.array(name, { minLength: 1, maxLength: 3 }).map((names) => names.join('/'))
const change = fc.oneof<fc.Arbitrary<Change>[]>(
  fc.constantFrom('x', 'y', 'z').map((text) => ({ type: 'file', text })),
  fc.boolean().map((isOpaque) => ({ type: 'directory', isOpaque })),
  fc.constant({ type: 'hidden' }),
)
/** Only what one directory tree can hold: nothing below a file, and parents that exist. */
const layer = fc.array(fc.tuple(path, change), { maxLength: 8 }).map((changes): Layer => {
  const tree = new Map<string, Change>()
  for (const [where, what] of changes) {
    const parents = where.split('/').map((_, index, all) => all.slice(0, index).join('/'))
    const above = parents.filter((parent) => parent !== '')
    if (above.some((parent) => tree.has(parent) && tree.get(parent)?.type !== 'directory')) continue
    if (tree.has(where)) continue
    for (const parent of above) {
      if (!tree.has(parent)) tree.set(parent, { type: 'directory', isOpaque: false })
    }
    tree.set(where, what)
  }
  return tree
})

/** Writes a layer; hidden files marked by devices, as overlayfs wants it, or by the archive's names. */
function write(directory: string, tree: Layer, isPlain: boolean): void {
  mkdirSync(directory)
  for (const [where, what] of tree) {
    const at = `${directory}/${where}`
    if (what.type === 'file') writeFileSync(at, what.text)
    else if (what.type === 'directory') {
      mkdirSync(at)
      if (what.isOpaque) writeFileSync(`${at}/.wh..wh..opq`, '')
    } else if (isPlain) {
      writeFileSync(`${dirname(at)}/.wh.${where.split('/').at(-1)}`, '')
    } else execFileSync('mknod', [at, 'c', '0', '0'])
  }
}

/** What the layers are together, path by path. */
function together(layers: readonly Layer[]): Record<string, string> {
  const merged = new Map<string, string>()
  const forget = (where: string, isWhole: boolean): void => {
    for (const known of merged.keys()) {
      if (known.startsWith(`${where}/`) || (isWhole && known === where)) merged.delete(known)
    }
  }
  for (const tree of layers) {
    for (const [where, what] of tree) {
      const isKept = what.type === 'directory' && merged.get(where) === '/'
      if (!isKept) forget(where, true)
      if (what.type === 'directory' && what.isOpaque) forget(where, false)
    }
    for (const [where, what] of tree) {
      if (what.type === 'file') merged.set(where, what.text)
      if (what.type === 'directory') merged.set(where, '/')
    }
  }
  return Object.fromEntries(merged)
}

function found(root: string): Record<string, string> {
  const paths = readdirSync(root, { recursive: true, encoding: 'utf8' })
  return Object.fromEntries(
    paths.map((where) => {
      const at = `${root}/${where}`
      return [where, lstatSync(at).isDirectory() ? '/' : readFileSync(at, 'utf8')]
    }),
  )
}

/** Whether this file system takes overlayfs' marks: overlayfs itself does not. */
function takesDevices(directory: string): boolean {
  try {
    execFileSync('mknod', [`${directory}/mark`, 'c', '0', '0'], { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}

test('copied layers are what their changes say, one after the other', async (t) => {
  await using place = await temporaryDirectory()
  const marks = takesDevices(place.path) ? fc.boolean() : fc.constant(true)
  let run = 0
  const layers = fc.array(fc.tuple(layer, marks), { minLength: 1, maxLength: 4 })
  const property = fc.asyncProperty(layers, async (stack) => {
    const directory = `${place.path}/${(run += 1)}`
    mkdirSync(`${directory}/root`, { recursive: true })
    for (const [index, [tree, isPlain]] of stack.entries()) {
      write(`${directory}/${index}`, tree, isPlain)
    }
    const directories = stack.map((_, index) => `${directory}/${index}`)
    await copyLayers(directories, `${directory}/root`, NEVER)
    t.deepEqual(found(`${directory}/root`), together(stack.map(([tree]) => tree)))
  })
  await fc.assert(property, { numRuns: 60 })
})

test('a copy keeps modes, times and hard links, follows no link, and leaves the layers alone', async (t) => {
  await using place = await temporaryDirectory()
  const [lower, upper, root] = ['lower', 'upper', 'root'].map((one) => `${place.path}/${one}`)
  for (const one of [lower, upper, root]) mkdirSync(one ?? '')
  writeFileSync(`${place.path}/host`, 'host')
  execFileSync('sh', ['-c', `ln -s ../host out && mkdir tmp && chmod 1777 tmp && echo 1 >one`], {
    cwd: lower,
  })
  const script = `echo new >out && ln one two 2>/dev/null || echo 2 >one && ln one two &&
    mkdir tmp && chmod 1777 tmp && printf x >"$(printf 'b\\377d')" && touch -d 2001-02-03 one`
  execFileSync('sh', ['-c', script], { cwd: upper })
  chmodSync(upper ?? '', 0o755)
  await copyLayers([lower ?? '', upper ?? ''], root ?? '', NEVER)
  t.is(readFileSync(`${place.path}/host`, 'utf8'), 'host')
  t.is(readFileSync(`${root}/out`, 'utf8'), 'new\n')
  t.is(lstatSync(`${root}/tmp`).mode & 0o7777, 0o1777)
  t.is(lstatSync(`${root}/one`).ino, lstatSync(`${root}/two`).ino)
  t.not(lstatSync(`${root}/one`).ino, lstatSync(`${upper}/one`).ino)
  t.is(lstatSync(`${root}/one`).mtime.getUTCFullYear(), 2001)
  t.is(
    readdirSync(root ?? '', { encoding: 'latin1' }).filter((one) => one === 'b\u00FFd').length,
    1,
  )
  t.is(readFileSync(`${lower}/one`, 'utf8'), '1\n')
})

test('a withdrawn copy ends with its reason; one that fails says why', async (t) => {
  await using place = await temporaryDirectory()
  mkdirSync(`${place.path}/layer`)
  mkdirSync(`${place.path}/root`)
  const copy = (signal: AbortSignal): Promise<void> =>
    copyLayers([`${place.path}/layer`], `${place.path}/root`, signal)
  await t.throwsAsync(copy(AbortSignal.abort(new Error('enough'))), { message: /enough|cancelled/ })
  const attempt = copyLayers([`${place.path}/layer`], `${place.path}/none/root`, NEVER)
  await t.throwsAsync(attempt, { code: 'RUNTIME_FAILED', message: /No such file/ })
})
