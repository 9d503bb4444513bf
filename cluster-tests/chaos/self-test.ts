/** Runs the chaos test against builds with known bugs, and fails if it misses one. */
import { spawn } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { editedBuild } from '../harness/test-builds.ts'
import { BUGS, type Bug } from './bugs.ts'

const USAGE = `usage: node cluster-tests/chaos/self-test.ts [BUG...]

Check that the chaos test detects these bugs (default: all): ${Object.keys(BUGS).join(', ')}
`
const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const chosen = (positionals.length > 0 ? positionals : Object.keys(BUGS)).map((name) => ({
  name,
  bug: BUGS[name] ?? exitWithUsage(USAGE, `unknown bug "${name}"`),
}))

const results: string[] = []
for (const { name, bug } of chosen) {
  const seed = await findDetectingSeed(bug)
  results.push(seed === undefined ? `${name}: MISSED\n` : `${name}: detected with seed ${seed}\n`)
  if (seed === undefined) process.exitCode = 1
}
process.stdout.write(results.join(''))

async function findDetectingSeed({ edit, seeds, violation }: Bug): Promise<number | undefined> {
  for (const seed of seeds) {
    const output = await runChaos((await editedBuild([edit])).path, seed)
    if (!violation.test(output)) continue
    const directory = /^failed: .*\(logs: (.+)\/logs\)$/m.exec(output)?.[1]
    if (directory !== undefined) rmSync(directory, { recursive: true })
    return seed
  }
  return undefined
}

/** Shows the test's output as it arrives, and returns all of it. */
async function runChaos(program: string, seed: number): Promise<string> {
  const args = [join(import.meta.dirname, 'run.ts'), '--seed', String(seed)]
  const { stdout } = spawn(process.execPath, args, {
    env: { ...process.env, SKEIN_TEST_PROGRAM: program },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let output = ''
  for await (const text of stdout.setEncoding('utf8') as AsyncIterable<string>) {
    process.stdout.write(text)
    output += text
  }
  return output
}
