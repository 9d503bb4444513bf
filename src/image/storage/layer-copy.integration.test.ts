import { execFileSync } from 'node:child_process'
import { chmodSync, lstatSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import test from 'ava'
import * as fc from 'fast-check'
import { copyLayers } from './layer-copy.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'

const NEVER_ABORTED = new AbortController().signal

/** A layer's change to one path. */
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
/** Generates valid trees only: every parent exists and is a directory. */
const layer = fc.array(fc.tuple(path, change), { maxLength: 8 }).map((changes): Layer => {
  const tree = new Map<string, Change>()
  for (const [entryPath, entry] of changes) {
    const parents = entryPath.split('/').map((_, index, all) => all.slice(0, index).join('/'))
    const ancestors = parents.filter((parent) => parent !== '')
    if (ancestors.some((parent) => tree.has(parent) && tree.get(parent)?.type !== 'directory'))
      continue
    if (tree.has(entryPath)) continue
    for (const parent of ancestors) {
      if (!tree.has(parent)) tree.set(parent, { type: 'directory', isOpaque: false })
    }
    tree.set(entryPath, entry)
  }
  return tree
})

/** Writes a layer. Whiteouts are overlayfs device nodes, or `.wh.` files if `isPlain` is set. */
function writeLayer(directory: string, tree: Layer, isPlain: boolean): void {
  mkdirSync(directory)
  for (const [entryPath, entry] of tree) {
    const fullPath = `${directory}/${entryPath}`
    if (entry.type === 'file') writeFileSync(fullPath, entry.text)
    else if (entry.type === 'directory') {
      mkdirSync(fullPath)
      if (entry.isOpaque) writeFileSync(`${fullPath}/.wh..wh..opq`, '')
    } else if (isPlain) {
      writeFileSync(`${dirname(fullPath)}/.wh.${entryPath.split('/').at(-1)}`, '')
    } else execFileSync('mknod', [fullPath, 'c', '0', '0'])
  }
}

/** A reference model that returns the merged content of the layers by path. */
function mergeModel(layers: readonly Layer[]): Record<string, string> {
  const merged = new Map<string, string>()
  const removeSubtree = (entryPath: string, includesSelf: boolean): void => {
    for (const existing of merged.keys()) {
      if (existing.startsWith(`${entryPath}/`) || (includesSelf && existing === entryPath))
        merged.delete(existing)
    }
  }
  for (const tree of layers) {
    for (const [entryPath, entry] of tree) {
      const isKept = entry.type === 'directory' && merged.get(entryPath) === '/'
      if (!isKept) removeSubtree(entryPath, true)
      if (entry.type === 'directory' && entry.isOpaque) removeSubtree(entryPath, false)
    }
    for (const [entryPath, entry] of tree) {
      if (entry.type === 'file') merged.set(entryPath, entry.text)
      if (entry.type === 'directory') merged.set(entryPath, '/')
    }
  }
  return Object.fromEntries(merged)
}

function readTree(root: string): Record<string, string> {
  const paths = readdirSync(root, { recursive: true, encoding: 'utf8' })
  return Object.fromEntries(
    paths.map((entryPath) => {
      const fullPath = `${root}/${entryPath}`
      return [entryPath, lstatSync(fullPath).isDirectory() ? '/' : readFileSync(fullPath, 'utf8')]
    }),
  )
}

/** Whether the filesystem can hold overlayfs whiteouts. overlayfs itself cannot. */
function supportsWhiteouts(directory: string): boolean {
  try {
    execFileSync('mknod', [`${directory}/mark`, 'c', '0', '0'], { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}

test('copying layers has the same result as applying their changes in order', async (t) => {
  await using temporary = await temporaryDirectory()
  const usesPlainWhiteouts = supportsWhiteouts(temporary.path) ? fc.boolean() : fc.constant(true)
  let run = 0
  const layers = fc.array(fc.tuple(layer, usesPlainWhiteouts), { minLength: 1, maxLength: 4 })
  const property = fc.property(layers, async (stack) => {
    const directory = `${temporary.path}/${(run += 1)}`
    mkdirSync(`${directory}/root`, { recursive: true })
    for (const [index, [tree, isPlain]] of stack.entries()) {
      writeLayer(`${directory}/${index}`, tree, isPlain)
    }
    const directories = stack.map((_, index) => `${directory}/${index}`)
    await copyLayers(directories, `${directory}/root`, NEVER_ABORTED)
    t.deepEqual(readTree(`${directory}/root`), mergeModel(stack.map(([tree]) => tree)))
  })
  await fc.assert(property, { numRuns: 60 })
})

test('a copy keeps modes, times and hard links, follows no symlinks and changes no layer', async (t) => {
  await using temporary = await temporaryDirectory()
  const [lower, upper, root] = ['lower', 'upper', 'root'].map((item) => `${temporary.path}/${item}`)
  for (const item of [lower, upper, root]) mkdirSync(item ?? '')
  writeFileSync(`${temporary.path}/host`, 'host')
  execFileSync('sh', ['-c', `ln -s ../host out && mkdir tmp && chmod 1777 tmp && echo 1 >one`], {
    cwd: lower,
  })
  const script = `echo new >out && ln one two 2>/dev/null || echo 2 >one && ln one two &&
    mkdir tmp && chmod 1777 tmp && printf x >"$(printf 'b\\377d')" && touch -d 2001-02-03 one`
  execFileSync('sh', ['-c', script], { cwd: upper })
  chmodSync(upper ?? '', 0o755)
  await copyLayers([lower ?? '', upper ?? ''], root ?? '', NEVER_ABORTED)
  t.is(readFileSync(`${temporary.path}/host`, 'utf8'), 'host')
  t.is(readFileSync(`${root}/out`, 'utf8'), 'new\n')
  t.is(lstatSync(`${root}/tmp`).mode & 0o7777, 0o1777)
  t.is(lstatSync(`${root}/one`).ino, lstatSync(`${root}/two`).ino)
  t.not(lstatSync(`${root}/one`).ino, lstatSync(`${upper}/one`).ino)
  t.is(lstatSync(`${root}/one`).mtime.getUTCFullYear(), 2001)
  t.is(
    readdirSync(root ?? '', { encoding: 'latin1' }).filter((item) => item === 'b\u00FFd').length,
    1,
  )
  t.is(readFileSync(`${lower}/one`, 'utf8'), '1\n')
})

test('a cancelled or failed copy reports the reason', async (t) => {
  await using temporary = await temporaryDirectory()
  mkdirSync(`${temporary.path}/layer`)
  mkdirSync(`${temporary.path}/root`)
  const copy = (signal: AbortSignal): Promise<void> =>
    copyLayers([`${temporary.path}/layer`], `${temporary.path}/root`, signal)
  await t.throwsAsync(copy(AbortSignal.abort(new Error('enough'))), { message: /enough|cancelled/ })
  const attempt = copyLayers(
    [`${temporary.path}/layer`],
    `${temporary.path}/none/root`,
    NEVER_ABORTED,
  )
  await t.throwsAsync(attempt, { code: 'RUNTIME_FAILED', message: /No such file/ })
})
