/** Checks the guides' commands and files without running them. */
import { spawnSync } from 'node:child_process'
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { ROOT, SKEIN, run } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { errorText } from '../../src/base/errors.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { COMMANDS, groupNamed } from '../../src/cli/commands.ts'
import { findEntry } from '../../src/cli/parser/entry.ts'
import { checkArgumentCount, parseArguments } from '../../src/cli/parser/parse-arguments.ts'
import { shellWords } from '../../src/formats/shell-words.ts'
import { temporaryDirectory } from '../../src/image/testing/image-fixtures.ts'
import { readGuide, saveFile, type GuideFile } from './guide.ts'

const FOLDER = join(ROOT, 'docs/guides')

/** `skein`, its global flags, and its arguments up to a comment or an operator of the shell. */
const COMMAND =
  /(?<=^\s*|[|;&!] |until |=\S+ )skein(?: -\S+ \S+)* ((?:'[^']*'|"[^"]*"|(?!\d>)[^'"|;&<>#\n])+)/gm

function commandsOf(guide: string): string[] {
  const blocks = readFileSync(join(FOLDER, guide), 'utf8').match(/^ *```sh\b[^]*?```$/gm) ?? []
  const text = blocks
    .join('\n')
    .replaceAll('\\\n', '')
    .replaceAll(/^ *#.*/gm, '')
  return Array.from(text.matchAll(COMMAND), ([, line = '']) => line.trim())
}

/** @throws if the CLI would reject the command's name, its flags or its number of arguments */
async function parse(line: string): Promise<void> {
  const [first = '', ...rest] = defined(shellWords(line), 'a line with matching quotes')
  const top = findEntry(COMMANDS, first)
  const nested = findEntry(top?.subcommands ?? groupNamed(first)?.entries ?? {}, rest[0] ?? '')
  const command = await defined(nested ?? top, 'a known command').load()
  checkArgumentCount(command, first, parseArguments(command, nested ? rest.slice(1) : rest))
}

function filesOf(guide: string): GuideFile[] {
  return readGuide(guide).filter((step) => step.type === 'file')
}

test('every skein command in the guides parses', async (t) => {
  t.true(commandsOf('tutorial.md').includes('service scale notes_db=0'))
  const errors: string[] = []
  for (const guide of readdirSync(FOLDER)) {
    for (const line of commandsOf(guide)) {
      await parse(line).catch((error) => errors.push(`${guide}: ${line}: ${errorText(error)}`))
    }
  }
  t.deepEqual(errors, [])
  for (const line of ['service scal web=1', 'deploy --dry', 'service scale']) {
    await t.throwsAsync(parse(line))
  }
})

test('the stack files of the HTTPS guide merge into one proxy without warnings', async (t) => {
  await using folder = await temporaryDirectory()
  for (const file of filesOf('https.md')) saveFile(folder.path, file)
  const files = ['stack', 'acme'].flatMap((name) => ['-c', join(folder.path, `${name}.yml`)])
  const env = { ACME_EMAIL: 'admin@example.org', DOMAIN: 'example.org' }
  const { code, stdout, stderr } = await run(SKEIN, ['stack', 'config', ...files], { env })
  t.deepEqual({ code, stderr }, { code: 0, stderr: '' })
  t.regex(stdout, /Host\(`blog\.example\.org`\)/)
  t.regex(stdout, /ACME_EMAIL: admin@example\.org[^]*TRAEFIK_PROVIDERS_SWARM_NETWORK: proxy/)
})

testRequiring('actionlint')('actionlint accepts the workflow of the CI guide', (t) => {
  const workflow = filesOf('deploy-from-ci.md').find(({ name }) => name.startsWith('.github/'))
  const input = defined(workflow, 'the workflow').content
  const { status, stdout } = spawnSync('actionlint', ['-'], { input, encoding: 'utf8' })
  t.deepEqual({ status, stdout }, { status: 0, stdout: '' })
})
