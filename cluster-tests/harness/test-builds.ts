/**
 * Executables for upgrade tests, all made from this checkout. They are cached by the content of the
 * sources, in a directory that all checkouts on the machine share.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import type { SourceEdit } from '../../scripts/bundle.ts'
import { carriedSet, type CarriedSet } from '../../scripts/carried-programs.ts'
import { hasErrno } from '../../src/base/errors.ts'
import { ASSET_PREFIX, MANIFEST_ASSET, commandFile } from '../../src/host/carried/manifest.ts'
import { packageVersion } from '../../src/host/program-files.ts'

const CACHE = join(tmpdir(), `skein-test-builds-${process.getuid?.()}`)

const PROCESSOR = process.arch === 'arm64' ? 'arm64' : 'x64'

/** A build takes 100 MB, so one that no test has asked for in this long is deleted. */
const UNUSED_MS_MAX = 30 * 60_000

const [MAJOR, MINOR = 0] = packageVersion().split('.').map(Number)

/** Returns a version that is `steps` minor releases ahead of this checkout. */
const later = (steps: number): string => `${MAJOR}.${MINOR + steps}.0`

type Recipe = { readonly version: string } & (
  | { readonly edits: readonly SourceEdit[] }
  // Replaces the entry point in a copy of the current build, if set.
  | { readonly entryPoint: string | undefined }
)

const NEW_LOG_FIELD: SourceEdit = {
  path: 'src/daemon/daemon.ts',
  find: /(?= }, 'ready'\))/,
  replacement: ', isTestBuild: true',
}

/** In ascending order of version. A recipe with `edits` takes a full build, the others a second. */
const RECIPES = {
  /** This checkout, or `SKEIN_TEST_PROGRAM` if that is set. */
  current: { version: packageVersion(), edits: [] },
  /** The current build with nothing but its version changed. */
  relabelled: { version: later(1), entryPoint: undefined },
  newer: { version: later(2), edits: [NEW_LOG_FIELD] },
  /** Also reads and writes the next format of the store. */
  'newer-format': {
    version: later(3),
    edits: [
      NEW_LOG_FIELD,
      {
        path: 'src/store/format.ts',
        find: /(?<=const RELEASES = \[.*)(?=\] as const)/,
        replacement: `, '${later(3)}'`,
      },
    ],
  },
  /** Exits with 3, whatever the command. */
  exits: { version: later(4), entryPoint: 'process.exit(3)' },
  /** Never becomes ready, and ignores SIGTERM. */
  hangs: { version: later(5), entryPoint: 'process.on("SIGTERM",()=>{});setInterval(()=>{},1e6)' },
} as const satisfies Record<string, Recipe>

export interface TestBuild {
  /** Other tests use the same file, so copy it before you change it. */
  readonly path: string
  readonly version: string
}

export async function testBuild(kind: keyof typeof RECIPES): Promise<TestBuild> {
  const recipe: Recipe = RECIPES[kind]
  const { version } = recipe
  const given = process.env['SKEIN_TEST_PROGRAM']
  if (kind === 'current' && given !== undefined) return { path: given, version }
  if ('edits' in recipe) return editedBuild(recipe.edits, version)
  const name = executableName(version)
  const current = await testBuild('current')
  const { ino, mtimeMs } = statSync(current.path)
  const directory = await cached(`${ino}-${mtimeMs}-${kind}`, (staging) => {
    const bytes = readFileSync(current.path)
    setVersion(bytes, version)
    if (recipe.entryPoint !== undefined) setEntryPoint(bytes, recipe.entryPoint)
    writeFileSync(join(staging, name), bytes, { mode: 0o755 })
  })
  return { path: join(directory, name), version }
}

/** Like `testBuild`, but the executable carries programs. */
export function carryingBuild(kind: 'current' | 'newer'): Promise<TestBuild> {
  const { edits, version } = RECIPES[kind]
  return editedBuild(edits, version, carriedSet(PROCESSOR))
}

/**
 * Returns a carrying build that is `steps` releases ahead, and whose crun has been changed in
 * place, as if Debian had updated it.
 */
export async function buildWithChangedCrun(
  steps: number,
  change: (crun: Buffer) => void,
): Promise<TestBuild> {
  const [current, version] = [await carryingBuild('current'), later(steps)]
  const name = executableName(version)
  const directory = await cached(
    `${sha256(`${current.path} ${String(change)}`)}-${version}`,
    (staging) => {
      const { assets } = carriedSet(PROCESSOR)
      const bytes = readFileSync(current.path)
      const original = readFileSync(assets[ASSET_PREFIX + commandFile('crun')])
      const crun = bytes.subarray(indexOf(bytes, original)).subarray(0, original.length)
      change(crun)
      const manifest = readFileSync(assets[MANIFEST_ASSET], 'utf8')
      const { id } = JSON.parse(manifest)
      const hash = sha256(crun)
      const changed = manifest.replace(sha256(original), hash).replace(id, hash.slice(0, id.length))
      bytes.write(changed, indexOf(bytes, manifest))
      setVersion(bytes, version)
      writeFileSync(join(staging, name), bytes, { mode: 0o755 })
    },
  )
  return { path: join(directory, name), version }
}

function sha256(content: string | Buffer): string {
  return createHash('sha256').update(content).digest('hex')
}

/** Builds this checkout with changes to its sources. */
export async function editedBuild(
  edits: readonly SourceEdit[],
  version = packageVersion(),
  carried?: CarriedSet,
): Promise<TestBuild> {
  const programs = carried === undefined ? 'plain' : basename(dirname(carried.licencesPath))
  const directory = await cached(
    `${sourceDigest(edits)}-${version}-${programs}`,
    async (staging) => {
      const { buildExecutable } = await import('../../scripts/executable.ts')
      execFileSync('sh', ['scripts/build.sh'], { cwd: ROOT, stdio: 'pipe' })
      await buildExecutable(
        { processor: PROCESSOR, directory: staging },
        { version, edits, carried },
      )
    },
  )
  return { path: join(directory, executableName(version)), version }
}

function executableName(version: string): string {
  return `skein-${version}-linux-${process.arch}`
}

/** Returns the cache's directory for `key`, which `fill` creates if it is missing. */
async function cached(key: string, fill: (staging: string) => unknown): Promise<string> {
  const directory = join(CACHE, key)
  if (!existsSync(directory)) {
    mkdirSync(CACHE, { recursive: true })
    removeUnused()
    const staging = mkdtempSync(join(CACHE, 'staging-'))
    try {
      await fill(staging)
      renameSync(staging, directory)
    } catch (error) {
      // Another process has made the same build in the meantime.
      if (!hasErrno(error, 'ENOTEMPTY')) throw error
    } finally {
      rmSync(staging, { recursive: true, force: true })
    }
  }
  utimesSync(directory, new Date(), new Date())
  return directory
}

function removeUnused(): void {
  for (const path of readdirSync(CACHE).map((name) => join(CACHE, name))) {
    const usedMs = statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
    if (Date.now() - usedMs > UNUSED_MS_MAX) rmSync(path, { recursive: true, force: true })
  }
}

function sourceDigest(edits: readonly SourceEdit[]): string {
  const patterns = [
    '{src,native}/**/*.*',
    'scripts/{bundle,chunk-script,code-cache,elf-segments,executable}.ts',
    'package*.json',
    'cluster-tests/harness/test-builds.ts',
  ]
  const hash = createHash('sha256')
  for (const path of globSync(patterns, { cwd: ROOT }).toSorted()) {
    if (/\.test\.ts$|\/test(?:ing|data)\//.test(path)) continue
    hash.update(path).update(readFileSync(join(ROOT, path)))
  }
  for (const { path, find, replacement } of edits) hash.update(`${path} ${find} ${replacement}`)
  return hash.digest('hex').slice(0, 16)
}

/**
 * Changes the package manifest in the executable. Its length is fixed, so whitespace is removed to
 * make room for a longer version, such as 0.10.0.
 */
function setVersion(bytes: Buffer, version: string): void {
  const old = `"name": "skein",\n  "version": "${packageVersion()}"`
  const text = `"name":"skein","version":"${version}"`.padEnd(old.length)
  if (text.length > old.length) throw new Error(`version ${version} does not fit in the manifest`)
  bytes.write(text, indexOf(bytes, old))
}

/** Replaces the body of `runProgram` in `src/executable.ts`, which has no code cache. */
function setEntryPoint(bytes: Buffer, code: string): void {
  const [head, tail] = ['function runProgram(isDaemon){', '.main(process.argv.slice(2))']
  const start = indexOf(bytes, head) + head.length
  bytes.write(code.padEnd(indexOf(bytes, tail, start) + tail.length - start), start)
}

function indexOf(bytes: Buffer, text: string | Buffer, from = 0): number {
  const index = bytes.indexOf(text, from)
  if (index < 0) throw new Error(`the executable does not contain ${String(text).slice(0, 80)}`)
  return index
}
