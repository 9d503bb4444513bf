/**
 * Exempts Skein's devices from the DROP policy that Docker sets on iptables' FORWARD chain. Docker
 * sets it because it enables forwarding, and not because an administrator chose it, so this is the
 * one case in which Skein adds rules to another program's chain.
 *
 * The rules go at the end of the chain, where they override only the policy. Docker's isolation and
 * the administrator's rules in DOCKER-USER still apply. With ufw, the policy is ufw's, and stays.
 */
import { isSwarmError } from '../../base/errors.ts'
import { runCommand, runTool } from '../../host/run-command.ts'

const RULES = ['-i sk+', '-o sk+', '-i sv+', '-o sv+'].map((match) => `FORWARD ${match} -j ACCEPT`)
const PROGRAMS = ['iptables', 'ip6tables'] as const

/** Adds the rules where they are needed, and returns whether any were. @throws RUNTIME_FAILED */
export async function addDockerException(): Promise<boolean> {
  let hasChanged = false
  for (const program of PROGRAMS) {
    const chain = await listChain(program)
    const jumpsTo = (prefix: string): boolean => chain.some((line) => line.includes(`-j ${prefix}`))
    if (!chain.includes('-P FORWARD DROP') || !jumpsTo('DOCKER') || jumpsTo('ufw')) continue
    for (const rule of RULES.filter((text) => !chain.includes(`-A ${text}`))) {
      await runTool([program, '-w', '-A', ...rule.split(' ')])
      hasChanged = true
    }
  }
  return hasChanged
}

/** @throws RUNTIME_FAILED */
export async function removeDockerException(): Promise<void> {
  for (const program of PROGRAMS) {
    const chain = await listChain(program)
    for (const rule of RULES.filter((text) => chain.includes(`-A ${text}`))) {
      await runTool([program, '-w', '-D', ...rule.split(' ')])
    }
  }
}

/** Returns nothing if the program is missing or the kernel lacks its address family. */
async function listChain(program: string): Promise<readonly string[]> {
  try {
    const { code, stdout } = await runCommand([program, '-w', '-S', 'FORWARD'])
    return code === 0 ? stdout.split('\n') : []
  } catch (error) {
    if (isSwarmError(error, 'UNAVAILABLE')) return []
    throw error
  }
}
