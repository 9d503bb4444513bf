/**
 * The written rules of layout, executed: who may import whom, how long files and lines may be, what may
 * not appear where. The folders are those of `docs/internals/architecture.md`; a finding says what to do instead.
 */
import { globSync, readFileSync, readdirSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import test from 'ava'
import { INTENTIONAL_DIFFERENCES } from './cluster-tests/docker-answers/differences.ts'
import { CI_TESTS } from './cluster-tests/runner/extended.ts'
import { RETRIED_FILES } from './cluster-tests/runner/retried-files.ts'
import { TABLES, tableNames } from './src/store/tables.ts'

/**
 * The folders of `src/` from the bottom up, each with what it may import: whole folders, or single
 * files and subfolders. A folder may only import from folders that come before it.
 */
const LAYERS: Readonly<Record<string, readonly string[]>> = {
  // A library in its own right, which does not depend on Skein.
  raft: [],
  base: ['raft/base'],
  formats: ['base'],
  host: ['base'],
  identity: ['base'],
  store: ['raft', 'base', 'formats', 'identity/requester.ts'],
  mesh: ['raft', 'base', 'host', 'identity'],
  image: ['base', 'formats', 'host', 'identity/requester.ts'],
  network: ['base', 'host', 'store'],
  runtime: ['base', 'formats', 'host', 'store', 'image/ports.ts', 'network/local/local-network.ts'],
  volumes: ['base', 'formats', 'host', 'identity', 'store', 'runtime'],
  agent: ['base', 'formats', 'host', 'store', 'image/ports.ts', 'runtime'],
  control: ['base', 'formats', 'store'],
  api: [
    'base',
    'formats',
    'identity/requester.ts',
    'store',
    'image/ports.ts',
    'image/endpoint/ports.ts',
    'network/local/local-network.ts',
    'runtime/standalone-container.ts',
    'runtime/operations/process-session.ts',
    'control',
  ],
  cluster: [
    'raft',
    'base',
    'formats',
    'host',
    'identity',
    'store',
    'mesh',
    'control',
    'api/ports.ts',
  ],
  logs: ['base', 'store', 'mesh', 'runtime', 'agent', 'api/ports.ts', 'api/services/log-ports.ts'],
  containers: [
    'base',
    'formats',
    'host',
    'store',
    'mesh/ports.ts',
    'image/ports.ts',
    'image/archives/decompression.ts',
    'network/local/local-network.ts',
    'network/userspace/remote-stream.ts',
    'runtime',
    'volumes',
    'agent',
    'api',
    'logs',
  ],
  compose: ['base', 'formats', 'store/specs'],
  // The composition root, with the adapters that connect the folders above.
  daemon: [
    'base',
    'formats',
    'host',
    'identity',
    'store',
    'mesh',
    'image',
    'network',
    'runtime',
    'volumes',
    'agent',
    'control',
    'api',
    'cluster',
    'logs',
    'containers',
  ],
  cli: ['base', 'formats', 'host', 'store/specs', 'api', 'compose', 'daemon'],
}

/** The top-level folders from the bottom up. Each may import only from itself and earlier ones. */
const TOP_LEVEL_FOLDERS = ['src', 'examples', 'scripts', 'cluster-tests', 'bench']

/** Returns the files that `text` imports by relative path, statically or with `import()`. */
function importedFiles(path: string, text: string): string[] {
  const matches = text.matchAll(/\b(?:from |import |import\(\s*)['`](\.[^'`]*)['`]/g)
  return [...matches].map((match) => join(dirname(path), match[1] ?? ''))
}

interface Ban {
  readonly where: RegExp
  readonly what: RegExp
  readonly instead: string
}

const BANNED: readonly Ban[] = [
  {
    where: /^src\/raft\/core\//,
    what: /from 'node:|\b(?:Date\.now|Math\.random|setTimeout|setInterval|performance\.now|process\.)\b/,
    instead: 'raft/core is pure: take time, randomness and input as arguments',
  },
  {
    where:
      /^src\/(?!raft\/base\/|daemon\/daemon\.ts|daemon\/doctor\/doctor\.ts|cli\/|.*\.test\.ts|.*\/testing\/|.*\/crash-writer\.ts)/,
    what: /\b(?:systemClock|systemRandom)\b/,
    instead: 'take clock and random as components; only daemon/daemon.ts names the system ones',
  },
  {
    // Only the code that defines, encodes or raises formats may compare them.
    where:
      /^src\/(?!raft\/|store\/(?:codec|format|features|snapshot|state-machine|tables\/cluster|transactions\/actions)\.ts|cluster\/(?:upgrade\/|membership-file\.ts)|mesh\/links\/peer-features\.ts|.*\.test\.ts|.*\/testing\/)/,
    what: /(?:[fF]ormat(?:Of\([\w.#]*\)| \?\? \w+\))?|FORMAT_[A-Z]+) (?:[<>]=? |[!=]== \d)| (?:[<>]=?|[!=]==) (?:formatOf\(|requiredFormat\(|FORMAT_[A-Z])|\b(?:since|minimumFormat): \d/,
    instead: 'do not compare formats; ask for a named feature of store/features.ts',
  },
  { where: /^src\//, what: /\b(?:FIXME|XXX)\b/, instead: 'finish it' },
  {
    where: /^src\//,
    what: /(?<!docs\/)reference\/\w|DESIGN\.md|first-design|\b[Bb]ugs? \d|(?<!docs\/internals\/)\b(?:raft|network|libp2p)\.md/,
    instead: 'say the fact itself, or cite a page of docs/ or a public source',
  },
  {
    where: /^src\/(?!host\/run-nft\.ts|.*\.test\.ts|.*\/testing\/)/,
    what: /['"]nft['"]/,
    instead: 'host/run-nft.ts starts nft, nothing else does',
  },
  {
    where: /^src\/network\/(?:ipvs|nftables|nft)\/(?!.*\.test\.ts)/,
    what: /from '\.\.\/plane\//,
    instead: 'in network/ imports lead from plane to ipvs, nftables and nft, never back',
  },
  {
    where: /^src\/(?!cli\/|.*\.test\.ts)/,
    what: /\bconsole\./,
    instead: 'use the logger (in cli/, `console` is the terminal that the command was given)',
  },
]

const LINE_COLUMNS_MAX = 100
/** Titles and expected texts of tests stand whole. */
const TEST_LINE_COLUMNS_MAX = 120
/** A class is one idea: its file may be longer. oxlint bounds the code in it (`max-lines`). */
const FILE_LINES_MAX = 400

interface Finding {
  readonly at: string
  readonly what: string
}

function* checkFile(path: string, text: string): Generator<Finding> {
  const lines = text.split('\n')
  const isOneClass = text.match(/^(?:export )?class /gm)?.length === 1
  if (lines.length > FILE_LINES_MAX && !isOneClass && !path.endsWith('.test.ts')) {
    yield { at: path, what: `${lines.length} lines; split it by responsibility` }
  }
  for (const [index, line] of lines.entries()) {
    const at = `${path}:${index + 1}`
    // A message stands on one line, so that who reads it can find it.
    const isMessage = /^\s*(?:return |find: |replace: )?['`]/.test(line)
    const columnsMax =
      isMessage || path.endsWith('.test.ts') ? TEST_LINE_COLUMNS_MAX : LINE_COLUMNS_MAX
    if (line.length > columnsMax) yield { at, what: `line has ${line.length} columns` }
    for (const ban of BANNED) {
      if (ban.where.test(path) && ban.what.test(line)) yield { at, what: ban.instead }
    }
  }
  for (const target of importedFiles(path, text)) yield* checkImport(path, target)
}

function* checkImport(path: string, target: string): Generator<Finding> {
  const layer = path.split('/')[1] ?? ''
  const allowed = LAYERS[layer]
  if (allowed === undefined) return
  const isTest = /\.test\.ts$|\/(?:testing|conformance)/.test(path)
  if (isTest && layer !== 'raft') return
  const other = relative('src', target)
  if ([layer, ...allowed].some((each) => `${other}/`.startsWith(`${each}/`))) return
  // What the tests of all folders share.
  if (isTest && other.startsWith('base/testing/')) return
  yield { at: path, what: `${layer}/ may not import ${other}` }
}

test('the source tree is tidy', (t) => {
  const findings: Finding[] = []
  for (const path of globSync('src/**/*.ts')) {
    findings.push(...checkFile(path, readFileSync(path, 'utf8')))
  }
  t.deepEqual(
    findings.map((finding) => `${finding.at}: ${finding.what}`),
    [],
  )
})

test('every folder has an import rule, and no rule points upwards', (t) => {
  const folders = Object.keys(LAYERS)
  const entries = readdirSync('src', { withFileTypes: true })
  const onDisk = entries.filter((entry) => entry.isDirectory()).map(({ name }) => name)
  t.deepEqual(folders.toSorted(), onDisk.toSorted())
  for (const [index, folder] of folders.entries()) {
    const below = folders.slice(0, index)
    const upwards = LAYERS[folder]?.filter((path) => !below.includes(path.split('/')[0] ?? ''))
    t.deepEqual(upwards, [], folder)
  }
})

test('no top-level folder imports from one above it', (t) => {
  const upwards = TOP_LEVEL_FOLDERS.flatMap((folder, index) => {
    const above = TOP_LEVEL_FOLDERS.slice(index + 1)
    const paths = globSync(`${folder}/**/*.{ts,js}`, { exclude: ['**/node_modules'] })
    return paths.flatMap((path) =>
      importedFiles(path, readFileSync(path, 'utf8'))
        .filter((target) => above.some((other) => target.startsWith(`${other}/`)))
        .map((target) => `${path} may not import ${target}`),
    )
  })
  t.deepEqual(upwards, [])
})

test('the import rules cover static, side-effect and dynamic imports', (t) => {
  const text = "import { a } from './a.ts'\nimport './b.ts'\nawait import(\n  '../cli/c.ts'\n)"
  t.deepEqual(importedFiles('src/base/x.ts', text), [
    'src/base/a.ts',
    'src/base/b.ts',
    'src/cli/c.ts',
  ])
  t.deepEqual(
    [...checkFile('src/base/x.ts', text)],
    [{ at: 'src/base/x.ts', what: 'base/ may not import cli/c.ts' }],
  )
})

/** A way from a file back to itself along imports, types included; undefined: there is none. */
function circleOf(imports: ReadonlyMap<string, readonly string[]>): string | undefined {
  const done = new Set<string>()
  const visit = (path: string, above: readonly string[]): string | undefined => {
    if (above.includes(path)) return [...above.slice(above.indexOf(path)), path].join(' → ')
    if (done.has(path)) return undefined
    done.add(path)
    for (const target of imports.get(path) ?? []) {
      const circle = visit(target, [...above, path])
      if (circle !== undefined) return circle
    }
    return undefined
  }
  for (const path of imports.keys()) {
    const circle = visit(path, [])
    if (circle !== undefined) return circle
  }
  return undefined
}

/** Where four tables are named within so many lines, they are listed. */
const TABLE_LIST_LINES = 6

/** First line of a list of tables in `text`; undefined: there is none. */
function tableListLine(text: string): number | undefined {
  const name = new RegExp(`'(${tableNames(TABLES).join('|')})'|^\\s*(\\w+): `, 'g')
  const named = text
    .split('\n')
    .map((line) => [...line.matchAll(name)].map((one) => one[1] ?? one[2]))
  const isTable = (word: string | undefined): boolean => word !== undefined && word in TABLES
  const first = named.findIndex((words, at) => {
    if (!words.some(isTable)) return false
    const near = named.slice(at, at + TABLE_LIST_LINES).flat()
    return new Set(near.filter(isTable)).size >= 4
  })
  return first === -1 ? undefined : first + 1
}

test('the tables of the store are listed in one place', (t) => {
  // The sections of a stack file have the names of tables by chance.
  const paths = globSync('src/**/*.ts').filter((path) => !path.startsWith('src/compose/'))
  const lists = paths.flatMap((path) => {
    const line = tableListLine(readFileSync(path, 'utf8'))
    return line === undefined ? [] : [`${path}:${line}: use TABLES of store/tables.ts`]
  })
  t.deepEqual(lists, [])
  t.is(tableListLine(`\nconst ALL = ['nodes', 'networks', 'services', 'tasks']`), 2)
  t.is(
    tableListLine(
      tableNames(TABLES)
        .map((name) => `  ${name}: new Map(),`)
        .join('\n'),
    ),
    1,
  )
})

test('no two files import each other, not even types, directly or through others', (t) => {
  const imports = new Map(
    globSync('src/**/*.ts').map((path) => {
      const targets = readFileSync(path, 'utf8').matchAll(/from '(\.[^']*)'/g)
      return [path, [...targets].map((match) => join(dirname(path), match[1] ?? ''))]
    }),
  )
  t.true(imports.size > 0)
  t.is(circleOf(imports), undefined)
  t.is(
    circleOf(
      new Map([
        ['a', ['b']],
        ['b', ['c']],
        ['c', ['b']],
      ]),
    ),
    'b → c → b',
  )
})

test('every dependency has a line of reason in docs/internals/decisions', (t) => {
  const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as {
    dependencies: Record<string, string>
    devDependencies: Record<string, string>
  }
  const reasons = readFileSync('docs/internals/decisions/0001-dependencies.md', 'utf8')
  for (const name of Object.keys({ ...manifest.dependencies, ...manifest.devDependencies })) {
    t.true(reasons.includes(`\`${name}\``), `${name} has no reason`)
  }
})

test('the package carries its dependencies, all but the one with prebuilt parts', (t) => {
  const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as {
    dependencies: Record<string, string>
    bundleDependencies: string[]
  }
  const carried = new Set(manifest.bundleDependencies)
  const others = Object.keys(manifest.dependencies).filter((name) => !carried.has(name))
  t.deepEqual(others, ['koffi'])
})

test('what differs from dockerd on purpose stands with its reason in docs/reference/docker-compatibility.md', (t) => {
  const docs = readFileSync('docs/reference/docker-compatibility.md', 'utf8')
  const silent = INTENTIONAL_DIFFERENCES.filter(({ why }) => !docs.includes(`- ${why}\n`))
  t.deepEqual(silent, [])
})

test('every file on the retry list exists', (t) => {
  const missing = RETRIED_FILES.filter((pattern) => globSync(pattern).length === 0)
  t.deepEqual(missing, [])
})

/** The time that `.ci/run` takes to install its tools and run `npm cit`. */
const SETUP_MINUTES = 14

test('the estimated duration of a CI run is under an hour', (t) => {
  t.true(CI_TESTS.reduce((sum, { minutes }) => sum + minutes, SETUP_MINUTES) < 60)
})
