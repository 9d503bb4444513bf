/** A stand-in for the docker CLI, which contacts no daemon. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'

interface FakeDockerOptions {
  /** The names of the server's components. */
  readonly components?: readonly string[]
  /** The start of the commands that fail, such as `buildx build`. */
  readonly failing?: string
}

/**
 * Writes the program to `directory`, and returns the variable that selects it. The program appends
 * its arguments to `docker.log` there, and saves `docker.tar` as the result of every build.
 */
export function fakeDocker(
  directory: string,
  { components = ['Engine'], failing = 'none' }: FakeDockerOptions = {},
): { readonly SKEIN_DOCKER: string } {
  const Components = components.map((Name) => ({ Name }))
  const Server = { Version: '28.0.0', Os: 'linux', Arch: 'amd64', Components }
  const script = `#!/bin/sh
echo "$*" >>"$0.log"
case $* in
  '${failing}'*) echo 'it failed' >&2; exit 1 ;;
  version*) echo '${JSON.stringify({ Client: { Context: 'desktop' }, Server })}' ;;
  'buildx inspect'*) echo 'Platforms: linux/amd64, linux/arm/v7' ;;
  save*) cat "$0.tar" ;;
esac`
  const path = join(directory, 'docker')
  writeFileSync(path, script, { mode: 0o755 })
  return { SKEIN_DOCKER: path }
}
