/** Asks Docker Compose what a project means. `config` does not need a daemon. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempDisposableSync, realpathSync, writeFileSync } from 'node:fs'
import { homedir, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { DIRECTORY, type Answer } from './meaning.ts'
import type { Project } from './projects.ts'

/** Returns the path of a release from conda-forge, which is installed on first use. */
export function installCompose(version: string): string {
  const prefix = join(homedir(), '.cache/skein-tests', `compose-${version}`)
  const program = join(prefix, 'bin/docker-compose')
  const source = ['--override-channels', '-c', 'conda-forge', `docker-compose=${version}`]
  if (!existsSync(program)) execFileSync('micromamba', ['create', '-qy', '-p', prefix, ...source])
  return program
}

export function askCompose(program: string, { files, environment }: Project): Answer {
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'skein-compose-'))
  const root = realpathSync(temporary.path)
  for (const [name, text] of Object.entries(files)) {
    const path = join(root, DIRECTORY, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
  const { status, stdout, stderr, error } = spawnSync(program, ['config', '--format', 'json'], {
    cwd: join(root, DIRECTORY),
    env: { ...environment, HOME: `${root}/home`, DOCKER_HOST: `unix://${root}/none.sock` },
    encoding: 'utf8',
  })
  if (error !== undefined) throw error
  if (status !== 0)
    return {
      error: stderr
        .replaceAll(/^time=.*\n/gm, '')
        .replaceAll(root, '')
        .trim()
        .slice(0, 200),
    }
  // Compose doubles each dollar sign, so that its output is a valid Compose file.
  return { config: JSON.parse(stdout.replaceAll(root, '').replaceAll('$$', '$')) }
}
