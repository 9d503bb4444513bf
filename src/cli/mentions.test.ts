/** Checks that the CLI accepts every `skein` command that a message, a page or a script names. */
import { globSync, readFileSync } from 'node:fs'
import test from 'ava'
import { defined } from '../base/assert.ts'
import { errorText } from '../base/errors.ts'
import { shellWords } from '../formats/shell-words.ts'
import { GROUPS, groupNamed } from './commands.ts'
import { withHostChoice } from './output/printed-commands.ts'
import {
  UNKNOWN,
  mentionsInMessage,
  mentionsInPage,
  mentionsInScript,
  mentionsInSource,
  type Mention,
} from './testing/mentions.ts'
import { ENTRIES, parseCommand } from './testing/parse-command.ts'
import { manager, runInProcess } from './testing/skein.ts'

const FILES = globSync(
  [
    '*.md',
    '{bench,cluster-tests,native}/**/*.md',
    '{docs,examples,scripts,src}/**/*.{md,ts,tsx,sh,yml,yaml}',
  ],
  { exclude: ['**/node_modules', '**/testing', '**/testdata', '**/*.test.ts'] },
)

/** Labels in file headers and in the input of hashes, signatures and encryption. */
const LABELS = `backup, beacon, bridge …, chunk …, cluster secrets, data key, environment, join 1,
  join token name 1, key, key for a task, labelled token 1, manager certificate 1, network,
  node box, node key, probe, registry account, root succession 1, store, unlock key,
  volume options, workload identity …`

/** Text that follows `skein`, but is not meant to be a command. */
const EXCEPTIONS = new Set([
  ...LABELS.split(/,\s+/),
  // The command that CONTRIBUTING.md shows how to add.
  'census',
  // Skein's SELinux module has the program's name.
  'to run containers',
  // A warning in which the command is the subject of the sentence.
  'doctor checks this machine',
])

/** A word that the reader or the program replaces. */
const PLACEHOLDER = /^(?:[A-Z][A-Z_]*|(?!-).*[…$].*|<.*>|\.\.\.)$/
const SUBSTITUTION = /\$\(.*?\)+|\{\{ .*? \}\}/g
const OPTIONAL = / \[[^\]]*\](?:\.\.\.)?(?= |$)/g

function mentionsInFile(path: string): Mention[] {
  const text = readFileSync(path, 'utf8')
  if (path.endsWith('.md')) return mentionsInPage(text)
  // Most files have no command outside their comments, and need not be parsed.
  if (!text.includes('skein ') || !/^(?! *(?:\/?\*|\/\/)).*skein /m.test(text)) return []
  if (path.endsWith('.tsx')) return mentionsInSource(text, 'tsx')
  return path.endsWith('.ts') ? mentionsInSource(text) : mentionsInScript(text)
}

/** Returns the command lines that a mention may stand for. */
function readingsOf({ line, extent }: Mention): string[][] {
  const text = line.replaceAll(SUBSTITUTION, UNKNOWN).replaceAll(OPTIONAL, '')
  // A placeholder becomes 0, which every type of flag accepts.
  const words = defined(shellWords(text), 'a line with matching quotes').map((word) =>
    PLACEHOLDER.test(word) ? '0' : word.replace(/=(?:[A-Z]+|.*[…$].*)$/, '=0'),
  )
  const [first = '', second, ...rest] = /^-[Hc]$/.test(words[0] ?? '') ? words.slice(2) : words
  if (second === '0' && (['0', 'help'].includes(first) || groupNamed(first))) return [[]]
  if (first === '0') return Object.keys(GROUPS).map((group) => [group, second ?? '-h', ...rest])
  // A computed word may be a flag, and a sentence may name a flag without its value.
  const ending = words.length === 3 ? ` ${UNKNOWN}` : ` ${UNKNOWN} ${UNKNOWN}`
  const withoutLast = line.endsWith(ending) ? [words.slice(0, -1)] : []
  return [words, ...withoutLast, ...(extent === 'whole' ? [] : [[...words, '0']])]
}

async function problemsOf(mentions: readonly Mention[]): Promise<string[]> {
  const problems = []
  for (const mention of mentions) {
    try {
      await Promise.any(readingsOf(mention).map((words) => parseCommand(words, mention.extent)))
    } catch (error) {
      const reason = error instanceof AggregateError ? error.errors[0] : error
      problems.push(`skein ${mention.line} (${errorText(reason).split('\n')[0]})`)
    }
  }
  return problems
}

test('every skein command in a message, a page or a script parses', async (t) => {
  const problems = []
  const lines = new Set<string>()
  for (const path of FILES) {
    const mentions = mentionsInFile(path)
    for (const { line } of mentions) lines.add(line)
    const found = await problemsOf(mentions.filter(({ line }) => !EXCEPTIONS.has(line)))
    problems.push(...found.map((problem) => `${path}: ${problem}`))
  }
  t.deepEqual(problems, [])
  t.deepEqual(EXCEPTIONS.difference(lines), new Set(), 'every exception is still needed')
  t.true(lines.has('service scale notes_db=0'), 'the tutorial is checked')
})

test('an unknown command or flag, or a wrong number of arguments, is detected', async (t) => {
  const mistakes = [
    mentionsInSource("advise('run skein node links and look at the routes')"),
    mentionsInSource('advise(`see: skein service ps ` + `--no-truncate ${name}`)'),
    mentionsInSource('advise(`use skein ${kind} rotat ${name}`)'),
    mentionsInSource("advise(`${isOld ? 'remove one with: skein alert rm' : ''}`)"),
    mentionsInSource('<Empty command="skein volume make NAME" />', 'tsx'),
    mentionsInMessage('Run "skein swarm unlock KEY" first.'),
    mentionsInPage('Then run `skein service\nscal web=1`.'),
    mentionsInPage('```sh\ncat x | sudo skein -H ssh://a deploy \\\n  --dry\n```'),
    mentionsInScript('skein service scale --detach --timeout 1m web=2'),
    mentionsInScript('./skein service scale # all of them'),
  ]
  for (const [index, mentions] of mistakes.entries()) {
    t.is((await problemsOf(mentions)).length, 1, `mistake ${index}`)
  }
})

test('a suggested command keeps the selected swarm, unless it is for another machine', async (t) => {
  // `*` marks the commands that get the flag.
  const messages = [
    'gone for good? Then run: skein* node rm --force n2',
    'Use `skein* explain web`, or skein* service rollback web',
    'first run: skein* volume backup --node n2 a | skein* volume restore --node n2 b',
    'web is held on this node. To let it run again: skein* task release web',
    'run on n2: skein task take-over web; see: skein* status',
    'if n2 does not need its data, run there: skein volume rm a',
    'on n2, remove it: skein* volume rm --node n2 a',
    '1. Set the label q=1 on a\n   $ skein* node update --label-add q=1 a',
    'run skein status on another manager',
    '    skein swarm join --token SWMTKN-1-a 10.0.0.1:2377',
    'waiting for skein deploy to fill the volume',
    "waiting for 'skein* service promote web'",
    'this daemon is too old for "skein ui"',
    'run: skein -H ssh://b node ls',
    "skein: 'skein ps' failed\n\nUsage:  skein ps\n\nRun 'skein ps --help' or 'skein help labels'",
    'Last log lines (see all: skein* logs a):\n  run: skein status\nSee: skein* status',
  ]
  for (const message of messages) {
    const text = withHostChoice(message.replaceAll('*', ''), { context: 'prod' })
    t.is(text, message.replaceAll('*', ' --context prod'))
  }
  for (const [path, entry] of ENTRIES) {
    if (entry.isHidden === true) continue
    const command = await entry.load()
    const text = withHostChoice(`run: skein ${path}`, { host: '/$& b' })
    const isLocal = command.needsNoDaemon === true || ['doctor', 'swarm join'].includes(path)
    t.is(text, `run: skein ${isLocal ? '' : "--host '/$& b' "}${path}`)
  }
})

test('--host is repeated in advice and errors, but never in data', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const host = `unix://${fixture.socketPath}`
  const type = (...words: string[]) =>
    runInProcess(['-H', host, ...words], { HOME: '/nonexistent' })
  const note = 'run: skein node ls'
  await type('service', 'create', '-d', '--name', 'web', '--replicas=0', '-l', `a=${note}`, 'web:1')
  const advice = `skein --host ${host} service scale web=1`
  t.true((await type('explain', 'web')).out.includes(advice))
  t.regex((await type('explain', '--json', 'web')).out, /skein service scale web=1/)
  for (const flags of [[], ['--pretty'], ['--format', '{{.Spec.Labels.a}}']])
    t.true((await type('service', 'inspect', ...flags, 'web')).out.includes(note))
  t.true((await type('swarm', 'unlock-key')).err.includes(`skein --host ${host} swarm update`))
  t.true((await type('node', 'lst')).err.includes(`'skein --host ${host} node ls'`))
})
