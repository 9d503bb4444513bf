/** Checks that attached clients get all of the output or an error, whatever conmon does. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, api, run, type CommandResult } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SUBNET = 215
const OUTPUT_BYTES = 20_000_000
const noCompiler = findTool('cc') ? undefined : { need: 'cc', reason: 'no C compiler' }
const test = testUnless(
  firstMissing('root', 'mounts', 'ptrace', 'busybox', 'conmon', 'docker') ?? noCompiler,
).serial

/** Gives any conmon the bug of 2.0.25, which makes the sockets of its clients non-blocking. */
const BUG = `#define _GNU_SOURCE
#include <sys/socket.h>
int accept(int fd, struct sockaddr *address, socklen_t *bytes) {
  return accept4(fd, address, bytes, SOCK_NONBLOCK);
}`

/** Starts a daemon whose conmon has the bug, and claims to be `version`. */
async function startNode(version: string): Promise<TestSwarm> {
  const script = '[ -z "$PROGRAMS" ] || mount --bind "$PROGRAMS" /usr/local/sbin; exec "$@"'
  const env: Record<string, string> = {}
  const wrapper = ['unshare', '--mount', 'sh', '-c', script, 'sh']
  const swarm = new TestSwarm(1, SUBNET, [{ wrapper, env }])
  const programs = join(swarm.directory, 'programs')
  env['PROGRAMS'] = programs
  mkdirSync(programs)
  execFileSync('cc', ['-shared', '-fPIC', '-o', join(programs, 'bug.so'), '-xc', '-'], {
    input: BUG,
  })
  const conmon = `#!/bin/sh
[ "$1" != --version ] || exec echo 'conmon version ${version}'
LD_PRELOAD=${programs}/bug.so exec ${findTool('conmon')} "$@"`
  writeFileSync(join(programs, 'conmon'), conmon, { mode: 0o755 })
  await swarm.start()
  await swarm.loadImage()
  return swarm
}

/** Runs a container for a client that reads nothing until the shell command `ready` succeeds. */
function runSlowly(
  swarm: TestSwarm,
  client: string,
  ready: string,
  then: string,
): Promise<CommandResult> {
  const program = `head -c ${OUTPUT_BYTES} /dev/zero; ${then}`
  const command = `${client} -H unix://${swarm.node(0).socket} run --name box ${IMAGE} sh -c '${program}'`
  return run('bash', ['-c', `set -o pipefail; ${command} | { ${ready}; wc -c; }`])
}

test('no output is lost with conmon 2.0.25', async (t) => {
  await using swarm = await startNode('2.0.25')
  for (const client of ['docker', SKEIN]) {
    // A second without a reader fills every buffer on the way.
    const result = await runSlowly(
      swarm,
      client,
      'dd bs=1 count=1 >/dev/null 2>&1; sleep 1',
      'true',
    )
    t.deepEqual(result, { code: 0, stdout: `${OUTPUT_BYTES - 1}\n`, stderr: '' })
    await api(swarm.node(0).socket, 'DELETE', '/containers/box')
  }
})

test('a client that conmon drops for another reason fails', async (t) => {
  await using swarm = await startNode('2.1.0')
  const { socket } = swarm.node(0)
  for (const client of ['docker', SKEIN]) {
    const isWritten = `docker -H unix://${socket} exec box test -e /written 2>/dev/null`
    const ready = `until ${isWritten}; do sleep 0.1; done`
    const { code, stderr } = await runSlowly(swarm, client, ready, 'touch /written; exec sleep 600')
    t.not(code, 0)
    t.regex(stderr, /conmon closed the connection while the container was still running/)
    await api(socket, 'DELETE', '/containers/box?force=1')
  }
})
