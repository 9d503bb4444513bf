/** Tests the main help, its topics, the examples, and the suggestions for other tools' commands. */
import { readFileSync } from 'node:fs'
import test from 'ava'
import { shellWords } from '../formats/shell-words.ts'
import { COMMANDS, GROUPS, groupNamed } from './commands.ts'
import { findEntry } from './parser/entry.ts'
import { GUESSES, findGuess } from './parser/guesses.ts'
import { EVERYDAY_COMMANDS, SECTIONS, inSections } from './parser/help-sections.ts'
import { HELP_TOPICS } from './parser/help-topics.ts'
import { ENTRIES, parseCommand } from './testing/parse-command.ts'
import { runInProcess } from './testing/skein.ts'

const ENVIRONMENT = { HOME: '/nonexistent', SKEIN_HOST: 'unix:///nonexistent/skein.sock' }

const type = (line: string): ReturnType<typeof runInProcess> =>
  runInProcess(line.split(' '), ENVIRONMENT)

/** Returns the arguments of each `skein` command in a line, up to a pipe or a redirection. */
function invocations(line: string): string[][] {
  const words = shellWords(line.replaceAll('\\\n', '')) ?? []
  return words.flatMap((word, index) => {
    if (word !== 'skein' || words[index - 1]?.startsWith('--') === true) return []
    const rest = words.slice(index + 1)
    const end = rest.findIndex((other) => /^(?:[<>|]|&&|\|\|)$/.test(other))
    return [end === -1 ? rest : rest.slice(0, end)]
  })
}

test('the first help screen fits a terminal, and points to the other commands', async (t) => {
  const { out } = await type('--help')
  const lines = out.split('\n')
  t.true(lines.length <= 24, 'the prompt needs a line too')
  t.deepEqual(
    lines.filter((line) => line.length > 80),
    [],
  )
  t.deepEqual(out.match(/(?<=^ {2})\S+(?= +[A-Z])/gm), EVERYDAY_COMMANDS.split(' '))
  t.regex(out, /^ +deploy [^]*'skein help commands'/m)
  t.is((await type('help help')).out, out)
})

test('help commands lists every command once', async (t) => {
  const { out } = await type('help commands')
  const sections = out.match(/^[\w ]* commands:\n(?: .*\n)+/gm) ?? []
  const visible = Object.keys({ ...COMMANDS, ...GROUPS }).filter(
    (name) => !COMMANDS[name]?.isHidden,
  )
  t.deepEqual(
    sections
      .join('')
      .match(/(?<=^ {2})\S+/gm)
      ?.toSorted(),
    visible.toSorted(),
  )
  const named = Object.values(SECTIONS).flatMap((names) => names.split(' '))
  t.deepEqual(new Set(named).difference(new Set(visible)), new Set())
  t.regex(out, /^Help topics:\n {2}commands .*\n {2}labels [^]*--context/m)
})

test('a command that no section names is listed under the other commands', (t) => {
  const sections = inSections(new Map([['census', 'Count configs']]))
  t.deepEqual(sections.get('Other commands'), new Map([['census', 'Count configs']]))
})

test('every example is a valid use of its own command', async (t) => {
  for (const [path, entry] of ENTRIES) {
    const command = await entry.load()
    for (const { line } of command.examples ?? []) {
      const loaded = []
      for (const words of invocations(line)) loaded.push(await parseCommand(words))
      // `skein build` and `skein image build` are one command.
      const names = loaded.map((name) => name.split(' ').at(-1))
      t.true(names.includes(path.split(' ').at(-1)), `${path}: ${line}`)
    }
  }
  await t.throwsAsync(parseCommand(['deploy', '--no-such-flag']), { message: /unknown flag/ })
  t.regex(
    (await type('node update --help')).out,
    /\nExamples:\n {2}# Move.*\n {2}skein node update/,
  )
})

test('help labels describes every label in the reference', async (t) => {
  const { out, exitCode } = await type('help labels')
  t.is(exitCode, 0)
  const page = readFileSync(new URL('../../docs/reference/labels.md', import.meta.url), 'utf8')
  t.deepEqual(
    out.match(/(?<=^ {2})skein\.[a-z.-]+/gm)?.toSorted(),
    [...new Set(page.match(/(?<=`)skein\.[a-z.-]+/g))].toSorted(),
  )
  t.regex(out, /^ {2}skein\.volumes\n {6}Makes a task wait.*\n {6}Value: one of "pin", "move"$/m)
  const sections = out.split('\n\n').slice(1)
  for (const section of sections) t.regex(section, /^\w.*\?\n {2}skein\./)
  t.regex(sections[0] ?? '', /^How do I keep my data when a node is lost\?\n[^]*skein\.backup\n/)
  t.regex(out, /^ {2}skein\.site=NAME \(on a node\)$/m)
  t.is((await type('__complete -- help lab')).out, 'labels\n')
  t.is((await type('__complete -- help node upd')).out, 'update\n')
})

test('every guess leads to a command that exists, and is not a command itself', async (t) => {
  for (const typed of GUESSES.keys()) {
    const [first = '', second] = typed.split(' ')
    const entries = second === undefined ? COMMANDS : (groupNamed(first)?.entries ?? {})
    t.is(findEntry(entries, second ?? first), undefined, typed)
    const { line = '' } = findGuess(typed.split(' ')) ?? {}
    const words = line.split(' ')
    if (words[0] === 'help') t.true(HELP_TOPICS.has(words[1] ?? ''), typed)
    else await t.notThrowsAsync(parseCommand(words), typed)
    const { exitCode, out, err } = await type(typed)
    t.deepEqual({ exitCode, out }, { exitCode: 1, out: '' }, typed)
    t.true(err.includes(`\nDid you mean 'skein ${line}'?\n`), `${typed}\n${err}`)
  }
})

test('a guess keeps a name and the choice of swarm, and no other argument', async (t) => {
  const suggestions = {
    'node drain node2': 'node update --availability drain node2',
    '-c staging service restart web': '--context staging service update --force web',
    '-H ssh://a;b service stop web': "--host 'ssh://a;b' service scale web=0",
    'help dashboard': 'ui',
    'compose up web': 'deploy',
    'compose -f prod.yaml down -v': 'stack rm STACK',
    'node drain node1 node2': 'node update --availability drain NODE',
    'rollout restart deployment/web': 'service update --force SERVICE',
    'service restart $(reboot)': 'service update --force SERVICE',
  }
  for (const [line, suggestion] of Object.entries(suggestions)) {
    const { err } = await type(line)
    t.is(err.split('\n')[1], `Did you mean 'skein ${suggestion}'?`, line)
  }
  t.regex((await type('compose up web')).err, /left out[^]*Run 'skein deploy --help'/)
  t.notRegex((await type('node drain node2')).err, /left out/)
  for (const typo of ['node drian node2', 'dwon', 'service delte web']) {
    t.notRegex((await type(typo)).err, /drain|\brm\b/, typo)
  }
})
