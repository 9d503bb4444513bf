/**
 * Enforces the layout rules: which folders may import which, the maximum length of files and lines,
 * and the patterns that are banned in some places. `docs/internals/architecture.md` describes the
 * folders. Each finding explains how to fix it.
 */
import { existsSync, globSync, readFileSync, readdirSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import test from 'ava'
import { INTENTIONAL_DIFFERENCES } from './cluster-tests/docker-answers/differences.ts'
import { RETRIED_FILES } from './cluster-tests/runner/retried-files.ts'
import { groupName } from './cluster-tests/runner/test-groups.ts'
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
  host: ['base', 'formats/tar'],
  identity: ['base'],
  store: ['raft', 'base', 'formats', 'identity/requester.ts'],
  mesh: ['raft', 'base', 'host', 'identity'],
  image: ['base', 'formats', 'host', 'identity/requester.ts'],
  http: [
    'base',
    'formats',
    'host',
    'identity/requester.ts',
    'store/plain-value.ts',
    'image/interfaces.ts',
  ],
  trust: ['base', 'formats', 'store', 'image/interfaces.ts', 'image/oci'],
  policy: ['base', 'formats', 'host', 'store', 'image/interfaces.ts', 'image/oci', 'trust'],
  network: ['base', 'host', 'identity/key-file.ts', 'store', 'policy'],
  runtime: [
    'base',
    'formats',
    'host',
    'store',
    'image/interfaces.ts',
    'network/local/local-network.ts',
  ],
  agent: ['base', 'formats', 'host', 'store', 'image/interfaces.ts', 'runtime'],
  control: ['base', 'formats', 'store', 'policy/network', 'policy/workload.ts'],
  volumes: [
    'base',
    'formats',
    'host',
    'identity',
    'store',
    'mesh/interfaces.ts',
    'image',
    'runtime',
  ],
  cluster: ['raft', 'base', 'formats', 'host', 'identity', 'store', 'mesh', 'control'],
  logs: ['base', 'store', 'mesh', 'runtime', 'agent'],
  containers: [
    'http',
    'cluster/interfaces.ts',
    'base',
    'formats',
    'host',
    'store',
    'mesh/interfaces.ts',
    'image/interfaces.ts',
    'image/archives/decompression.ts',
    'image/oci/platform.ts',
    'network/local/local-network.ts',
    'policy/admission',
    'network/userspace/remote-stream.ts',
    'runtime',
    'volumes',
    'agent',

    'logs',
  ],
  // The jobs of a node that span subsystems which may not import each other.
  node: [
    'base',
    'formats',
    'host',
    'identity/requester.ts',
    'store',
    'mesh',
    'image',
    'http',
    'trust',
    'policy',
    'network',
    'runtime',
    'agent',
    'control',
    'cluster',
  ],
  monitoring: ['base', 'formats', 'host', 'store', 'mesh', 'image', 'runtime', 'containers'],
  api: [
    'base',
    'formats',
    'identity/requester.ts',
    'store',
    'mesh/links/heartbeat-intervals.ts',
    'image/interfaces.ts',
    'image/endpoint/interfaces.ts',
    'image/oci/digest.ts',
    'image/packs/interfaces.ts',
    'image/oci/reference.ts',
    'trust',
    'policy',
    'network/local/local-network.ts',
    'runtime/standalone-container.ts',
    'runtime/operations/process-session.ts',
    'control',
    'http',
    'cluster/interfaces.ts',
    'cluster/swarm-status.ts',
    'cluster/roles/node-revocation.ts',
    'logs/interfaces.ts',
    'containers',
    'monitoring',
  ],
  compose: ['base', 'formats', 'store/specs'],
  client: ['base', 'store/specs', 'http', 'api'],
  stack: ['base', 'formats', 'store', 'control', 'http', 'api', 'compose', 'client'],
  setup: [
    'node',
    'http/callers.ts',
    'http/port-settings.ts',
    'base',
    'formats',
    'host',
    'store',
    'image',
    'trust/tuf/releases.ts',
    'network',
    'runtime',
    'agent',
    'volumes',
    'cluster',
    'containers',
    'api/system/tpm-json.ts',
  ],
  // The composition root, which only wires the other folders together.
  daemon: [
    'node',
    'setup',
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
    'http',
    'api',
    'cluster',
    'trust',
    'policy',
    'logs',
    'containers',
    'monitoring',
    'client',
    'stack',
  ],
  cli: [
    'image/peers/image-rates.ts',
    'monitoring/usage/interfaces.ts',
    'control/model/constraints.ts',
    'control/model/task-volumes.ts',
    'runtime/classes/runtime-definition.ts',
    'image/oci/platform.ts',
    'image/oci/reference.ts',
    'store/tables/trust.ts',
    'trust/tuf',
    'base',
    'formats',
    'host',
    'store/specs',
    'http',
    'api',
    'compose',
    'client',
    'stack',
    'setup',
    'daemon',
  ],
}

/** The subfolders of `src/control/` from the bottom up. Each may import only from earlier ones. */
const CONTROL_LAYERS = [
  ...['model', 'plan', 'allocator', 'state', 'volumes', 'scheduler', 'slot', 'services', 'leases'],
  ...['planner', 'transfers', 'image-copies', 'commands', 'explain', 'prediction', 'testing'],
]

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

/** Files that build regular expressions from constants, or from input that is harmless there. */
const BUILDS_EXPRESSIONS = [
  ...['reader-view', 'list-filters', 'info-json', 'live-table', 'ignore-rules', 'bundle-paths'],
  ...['match-path', 'lexer', 'router', 'local-callers', 'selinux', 'gvisor-spec', 'host-checks'],
  'settings-file',
].join('|')

const BANNED: readonly Ban[] = [
  {
    where: new RegExp(`^src/(?!.*/(?:${BUILDS_EXPRESSIONS})\\.ts|.*\\.test\\.ts|.*/testing/)`),
    what: /^\s.*\bRegExp\(/,
    instead: 'a pattern from input can block the thread; use formats/wildcards.ts or withTimeLimit',
  },
  {
    where: /^src\/control\/(?!slot\/apply\.ts|plan\/plan\.ts|.*\.test\.ts|testing\/)/,
    what: /\.(?:setDesiredState|createTasks)\(|\.put\('tasks'/,
    instead: 'only slot/apply.ts creates, starts or stops tasks; add a rule to slot/rules.ts',
  },
  {
    where: /^src\/control\/slot\/(?!apply\.ts|.*\.test\.ts)/,
    what: /\.(?:maybePut|put|remove|requeue\w+|hasCapacity(?:For)?)\(/,
    instead: 'facts and rules only read the plan; return a step instead',
  },
  {
    where: /^src\/control\/(?!volumes\/older-formats\.ts|commands\/|.*\.test\.ts|testing\/)/,
    what: /\b(?:volumeIdentities|volumeMoves)\b|\.slotVolumes\b/,
    instead: 'put what differs in formats 1 to 3 into volumes/older-formats.ts',
  },
  {
    where: /^src\/control\/slot\/(?!apply\.ts|.*\.test\.ts)/,
    what: /'slotVolumes'/,
    instead: "read a slot's data through volumes/slot-data.ts",
  },
  {
    where: /^src\/raft\/core\//,
    what: /from 'node:|\b(?:Date\.now|Math\.random|setTimeout|setInterval|performance\.now|process\.)\b/,
    instead: 'raft/core is pure: take time, randomness and input as arguments',
  },
  {
    where:
      /^src\/(?!raft\/base\/|features\/(?:machines|[\w-]+\/cli)\/|daemon\/daemon\.ts|setup\/doctor\/doctor\.ts|cli\/|.*\.test\.ts|.*\/testing\/|.*\/crash-writer\.ts)/,
    what: /\b(?:systemClock|systemRandom)\b/,
    instead: 'accept clock and random as components; only daemon/daemon.ts may use the system ones',
  },
  {
    // Only the code that defines, encodes or raises formats may compare them.
    where:
      /^src\/(?!raft\/|store\/(?:codec|format|features|snapshot|state-machine|tables\/cluster|transactions\/actions)\.ts|cluster\/(?:upgrade\/|membership-file\.ts)|mesh\/links\/peer-features\.ts|.*\.test\.ts|.*\/testing\/)/,
    what: /(?:[fF]ormat(?:Of\([\w.#]*\)| \?\? \w+\))?|FORMAT_[A-Z]+) (?:[<>]=? |[!=]== \d)| (?:[<>]=?|[!=]==) (?:formatOf\(|requiredFormat\(|FORMAT_[A-Z])|\b(?:since|minimumFormat): \d/,
    instead: 'do not compare formats; check a named feature from store/features.ts',
  },
  {
    where: /^src\//,
    what: /import \{ z \} from 'zod'/,
    instead: 'write `import * as z`, so that the bundler can drop the unused parts of zod',
  },
  {
    where: /^src\/(?!control\/|agent\/|store\/|api\/(?:problems|services)\/|.*\.test\.ts)/,
    // `handovers` is a stored field of a rollout.
    what: /(?<!task-|awaits)hand[-_]?over(?!s\b)/i,
    instead:
      'a handover replaces a task; write "takeover" or "leadership transfer" (see the glossary)',
  },
  {
    where: /^src\/(?:agent|compose|stack|features\/(?:autoscaling|dashboard|metrics))\//,
    what: /rollout(?!-failed)/i,
    instead:
      'a rollout installs a release of Skein; a service has an update, and a stack a deployment',
  },
  {
    where: /^src\//,
    what: /\b(?:FIXME|XXX)\b/,
    instead: 'resolve the FIXME or XXX before committing',
  },
  {
    where: /^src\//,
    what: /(?<!docs\/)reference\/\w|DESIGN\.md|first-design|\b[Bb]ugs? \d|(?<!docs\/internals\/)\b(?:raft|network|libp2p)\.md/,
    instead: 'state the fact itself, or cite a page in docs/ or a public source',
  },
  {
    where: /^src\/(?!host\/run-nft\.ts|.*\.test\.ts|.*\/testing\/)/,
    what: /['"]nft['"]/,
    instead: 'run nft only through host/run-nft.ts',
  },
  {
    where: /^src\/(?!raft\/|.*\.test\.ts|.*\/testing\/)/,
    what: /\brm(?:dir)?\(.*recursive|'rm', '-\w*r/,
    instead: 'use removeTree from host/files/tree-removal.ts, which handles any tree',
  },
  {
    // These remove a few files that they have just created themselves.
    where:
      /^src\/(?!.*\/(?:ssh-login|keeper-launch|program-files|capabilities)\.ts|.*\.test\.ts|.*\/testing\/)/,
    what: /\brmSync\(.*recursive/,
    instead: 'use removeTree from host/files/tree-removal.ts, which does not block the thread',
  },
  {
    where: /^src\/network\/(?:ipvs|nftables|nft)\/(?!.*\.test\.ts)/,
    what: /from '\.\.\/plane\//,
    instead: 'network/plane may import ipvs, nftables and nft, but they may not import it',
  },
  {
    where: /^src\/(?!cli\/|features\/(?:machines|[\w-]+\/cli)\/|.*\.test\.ts)/,
    what: /\bconsole\./,
    instead: 'use the logger (in cli/, `console` is the terminal that the command was given)',
  },
]

const LINE_COLUMNS_MAX = 100
/** Tests get longer lines so that titles and expected strings need not be split. */
const TEST_LINE_COLUMNS_MAX = 120
/** A file with a single class is exempt; oxlint's `max-lines` limits its code instead. */
const FILE_LINES_MAX = 400
/** The order of the rules is their meaning, so they stay in one file. */
const RULE_TABLE = 'src/control/slot/rules.ts'

interface Finding {
  readonly at: string
  readonly what: string
}

function* checkFile(path: string, text: string): Generator<Finding> {
  const lines = text.split('\n')
  const isOneClass = text.match(/^(?:export )?class /gm)?.length === 1
  const isExempt = isOneClass || path === RULE_TABLE || path.endsWith('.test.ts')
  if (lines.length > FILE_LINES_MAX && !isExempt) {
    yield { at: path, what: `${lines.length} lines; split it by responsibility` }
  }
  for (const [index, line] of lines.entries()) {
    const at = `${path}:${index + 1}`
    // Messages may be longer so that they stay on one line and can be found with grep.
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
  // Features may import the whole core, and `featureImportProblem` covers imports of features.
  if (featureOf(target) !== undefined) return
  const layer = path.split('/')[1] ?? ''
  const allowed = LAYERS[layer]
  if (allowed === undefined) return
  const isTest = /\.test\.ts$|\/(?:testing|conformance)/.test(path)
  if (isTest && layer !== 'raft') return
  const other = relative('src', target)
  if ([layer, ...allowed].some((prefix) => `${other}/`.startsWith(`${prefix}/`))) return
  // Tests in every folder may use the shared test helpers.
  if (isTest && other.startsWith('base/testing/')) return
  yield { at: path, what: `${layer}/ may not import ${other}` }
}

test('the source tree is tidy', (t) => {
  const findings: Finding[] = []
  for (const path of globSync('src/**/*.{ts,tsx}')) {
    findings.push(...checkFile(path, readFileSync(path, 'utf8')))
  }
  t.deepEqual(
    findings.map((finding) => `${finding.at}: ${finding.what}`),
    [],
  )
})

test('the subfolders of control/ form layers', (t) => {
  t.deepEqual(readdirSync('src/control').toSorted(), CONTROL_LAYERS.toSorted())
  const layerOf = (path: string): number =>
    path.startsWith('src/control/') ? CONTROL_LAYERS.indexOf(path.split('/')[2] ?? '') : -1
  const upwards = globSync('src/control/**/*.ts', { exclude: ['**/*.test.ts'] }).flatMap((path) =>
    importedFiles(path, readFileSync(path, 'utf8'))
      .filter((target) => layerOf(target) > layerOf(path))
      .map((target) => `${path} may not import ${target}`),
  )
  t.deepEqual(upwards, [])
})

test('every folder has an import rule, and no rule points upwards', (t) => {
  const folders = Object.keys(LAYERS)
  const entries = readdirSync('src', { withFileTypes: true })
  const onDisk = entries.filter((entry) => entry.isDirectory()).map(({ name }) => name)
  t.deepEqual([...folders, 'features'].toSorted(), onDisk.toSorted())
  for (const [index, folder] of folders.entries()) {
    const below = folders.slice(0, index)
    const upwards = LAYERS[folder]?.filter((path) => !below.includes(path.split('/')[0] ?? ''))
    t.deepEqual(upwards, [], folder)
  }
})

/** The two lists, and the file of a feature that each of them imports. */
const FEATURE_LISTS: Readonly<Record<string, string>> = {
  'src/daemon/features.ts': 'feature.ts',
  'src/cli/features.ts': 'commands.ts',
}

function featureOf(path: string): string | undefined {
  return /^src\/features\/([^/]+)\//.exec(path)?.[1]
}

/** A feature may call another one's routes like any other client, so it may import their types. */
function featureImportProblem(path: string, target: string): string | undefined {
  const feature = featureOf(target)
  if (feature === undefined || feature === featureOf(path)) return undefined
  const allowed = featureOf(path) === undefined ? FEATURE_LISTS[path] : 'api-types.ts'
  if (target === `src/features/${feature}/${allowed}`) return undefined
  return `${path} may not import ${target}; move the shared code into the core`
}

test('only the two lists import features', (t) => {
  const paths = globSync('src/**/*.{ts,tsx}', { exclude: ['**/*.test.ts', '**/testing'] })
  const problems = paths.flatMap((path) =>
    importedFiles(path, readFileSync(path, 'utf8')).flatMap(
      (target) => featureImportProblem(path, target) ?? [],
    ),
  )
  t.deepEqual(problems, [])
  t.truthy(featureImportProblem('src/api/routes.ts', 'src/features/alerts/api-types.ts'))
  t.truthy(featureImportProblem('src/cli/features.ts', 'src/features/alerts/feature.ts'))
  t.truthy(featureImportProblem('src/features/trace/routes.ts', 'src/features/alerts/outbox.ts'))
})

test('every feature is in the lists', (t) => {
  for (const [list, file] of Object.entries(FEATURE_LISTS)) {
    const listed = importedFiles(list, readFileSync(list, 'utf8'))
    t.deepEqual(listed.toSorted(), globSync(`src/features/*/${file}`).toSorted(), list)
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

test('only the executors know the files in a task directory', (t) => {
  const internals = /^src\/runtime\/(?:shared\/(?:task|memory)-files|oci\/bundle|process\/)/
  const paths = globSync('src/**/*.ts').filter((path) => !/^src\/runtime\/|test/.test(path))
  const leaks = paths.flatMap((path) =>
    importedFiles(path, readFileSync(path, 'utf8'))
      .filter((target) => internals.test(target))
      .map((target) => `${path} may not import ${target}`),
  )
  t.deepEqual(leaks, [])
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

/** Returns an import cycle, including type-only imports, or undefined if there is none. */
function findCycle(imports: ReadonlyMap<string, readonly string[]>): string | undefined {
  const done = new Set<string>()
  const visit = (path: string, above: readonly string[]): string | undefined => {
    if (above.includes(path)) return [...above.slice(above.indexOf(path)), path].join(' → ')
    if (done.has(path)) return undefined
    done.add(path)
    for (const target of imports.get(path) ?? []) {
      const cycle = visit(target, [...above, path])
      if (cycle !== undefined) return cycle
    }
    return undefined
  }
  for (const path of imports.keys()) {
    const cycle = visit(path, [])
    if (cycle !== undefined) return cycle
  }
  return undefined
}

/** Four table names within this many lines count as a list of tables. */
const TABLE_LIST_LINES = 6

/** Returns the line number where a list of tables starts in `text`, if there is one. */
function findTableList(text: string): number | undefined {
  const name = new RegExp(`'(${tableNames(TABLES).join('|')})'|^\\s*(\\w+): `, 'g')
  const named = text
    .split('\n')
    .map((line) => [...line.matchAll(name)].map((match) => match[1] ?? match[2]))
  const isTable = (word: string | undefined): boolean => word !== undefined && word in TABLES
  const first = named.findIndex((names, at) => {
    if (!names.some(isTable)) return false
    const nearby = named.slice(at, at + TABLE_LIST_LINES).flat()
    return new Set(nearby.filter(isTable)).size >= 4
  })
  return first === -1 ? undefined : first + 1
}

test("the store's tables are listed in only one place", (t) => {
  // Stack file sections happen to have the same names as tables.
  const paths = globSync('src/**/*.ts').filter((path) => !path.startsWith('src/compose/'))
  const lists = paths.flatMap((path) => {
    const line = findTableList(readFileSync(path, 'utf8'))
    return line === undefined ? [] : [`${path}:${line}: use TABLES from store/tables.ts`]
  })
  t.deepEqual(lists, [])
  t.is(findTableList(`\nconst ALL = ['nodes', 'networks', 'services', 'tasks']`), 2)
  t.is(
    findTableList(
      tableNames(TABLES)
        .map((name) => `  ${name}: new Map(),`)
        .join('\n'),
    ),
    1,
  )
})

test('there are no import cycles, even between types', (t) => {
  const imports = new Map(
    globSync('src/**/*.{ts,tsx}').map((path) => {
      const targets = readFileSync(path, 'utf8').matchAll(/from '(\.[^']*)'/g)
      return [path, [...targets].map((match) => join(dirname(path), match[1] ?? ''))]
    }),
  )
  t.true(imports.size > 0)
  t.is(findCycle(imports), undefined)
  t.is(
    findCycle(
      new Map([
        ['a', ['b']],
        ['b', ['c']],
        ['c', ['b']],
      ]),
    ),
    'b → c → b',
  )
})

test('every dependency is justified in docs/internals/decisions', (t) => {
  const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as {
    dependencies: Record<string, string>
    devDependencies: Record<string, string>
  }
  const reasons = readFileSync('docs/internals/decisions/0001-dependencies.md', 'utf8')
  for (const name of Object.keys({ ...manifest.dependencies, ...manifest.devDependencies })) {
    t.true(reasons.includes(`\`${name}\``), `${name} must be listed in 0001-dependencies.md`)
  }
})

test('the package bundles every dependency except koffi, which has prebuilt binaries', (t) => {
  const manifest = JSON.parse(readFileSync('package.json', 'utf8')) as {
    dependencies: Record<string, string>
    bundleDependencies: string[]
  }
  const bundled = new Set(manifest.bundleDependencies)
  const others = Object.keys(manifest.dependencies).filter((name) => !bundled.has(name))
  t.deepEqual(others, ['koffi'])
})

test('every intentional difference from dockerd is explained in docs/reference/docker-compatibility.md', (t) => {
  const docs = readFileSync('docs/reference/docker-compatibility.md', 'utf8')
  const undocumented = INTENTIONAL_DIFFERENCES.filter(({ why }) => !docs.includes(`- ${why}\n`))
  t.deepEqual(undocumented, [])
})

test('the retry list names existing files, and no patterns', (t) => {
  const missing = Object.keys(RETRIED_FILES).filter((file) => !existsSync(file))
  t.deepEqual(missing, [])
})

test('every folder with integration tests also has tests that `npm test` runs', (t) => {
  const paths = globSync('src/**/*.test.ts')
  const folders = (isIntegration: boolean): Set<string | undefined> =>
    new Set(
      paths
        .filter((path) => path.endsWith('.integration.test.ts') === isIntegration)
        .map((path) => path.split('/')[1]),
    )
  t.deepEqual(folders(true).difference(folders(false)), new Set())
})

test('the test files of related folders share a process, unless ava cannot combine them', (t) => {
  const path = 'src/api/nodes/list.test.ts'
  t.is(groupName(path, "test('a', async () => {\n  await list()\n})"), 'api')
  t.is(groupName('src/http/router.test.ts', ''), 'api')
  t.is(groupName(path, 'const host = await probe()'), 'api/nodes/list')
  t.is(groupName(path, 'test.beforeEach(reset)'), 'api/nodes/list')
})
