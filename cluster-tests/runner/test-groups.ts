/**
 * Combines unit test files into a few generated files. ava starts a process for each file, and for
 * a light file, starting it and loading its modules costs far more than its tests.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'

/**
 * Code that needs a process of its own. ava refuses tests that are declared after a top-level
 * `await` once another file has declared one, and runs `beforeEach` hooks for all tests.
 */
const NEEDS_OWN_PROCESS = /^(?:(?:export )?(?:const|let) .*= \(?)?await |\.(?:before|after)Each\b/m

const ONE_AT_A_TIME = join(import.meta.dirname, 'one-at-a-time.ts')

/**
 * The folders and top-level files that join each group. They load mostly the same modules.
 * A folder that is not listed is a group of its own.
 */
const COMPANIONS: Readonly<Record<string, readonly string[]>> = {
  api: ['http', 'policy', 'monitoring', 'cluster-tests'],
  cli: ['client', 'compose', 'stack', 'setup'],
  cluster: ['raft', 'store', 'mesh', 'identity'],
  image: ['trust', 'node'],
  runtime: ['agent', 'containers', 'logs', 'network', 'volumes', 'host'],
  base: ['formats', 'scripts', 'examples', 'bench', 'docs'],
}

/** Returns the group of a file. ava shows this name before the title of each test. */
export function groupName(path: string, source: string): string {
  const name = path.replace(/^src\//, '').replace(/\.test\.ts$/, '')
  if (NEEDS_OWN_PROCESS.test(source)) return name
  const folder = name.replace(/\/.*/, '')
  return Object.keys(COMPANIONS).find((group) => COMPANIONS[group]?.includes(folder)) ?? folder
}

/**
 * Replaces the contents of `directory` with files that import the tests in `paths`, and returns
 * the new files. The largest groups come first, so that the run does not end with a long one.
 */
export function writeGroups(paths: readonly string[], directory: string): string[] {
  rmSync(directory, { recursive: true, force: true })
  const groups = Map.groupBy(paths, (path) => groupName(path, readFileSync(path, 'utf8')))
  const largestFirst = [...groups].toSorted(([, a], [, b]) => b.length - a.length)
  return largestFirst.map(([name, members]) => {
    const file = join(directory, `${name}.test.ts`)
    const modules = members.length > 1 ? [ONE_AT_A_TIME, ...members] : members
    const imports = modules.map((path) => `import '${relative(dirname(file), path)}'\n`)
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(file, imports.join(''))
    return file
  })
}
