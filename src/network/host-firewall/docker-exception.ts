/**
 * Exempts Skein's devices from the DROP policy that Docker sets on iptables' FORWARD chain. Docker
 * sets it because it enables forwarding, and not because an administrator chose it, so this is the
 * one case in which Skein adds rules to another program's chain.
 *
 * The rules stay at the end of the chain, where they override only the policy. Docker's own rules
 * and the administrator's still apply. With ufw, the policy is ufw's, and the rules are removed.
 */
import { ignoreCode } from '../../base/errors.ts'
import { firewallDevices } from '../../host/kernel-names.ts'
import { hasDevice } from '../../host/network-devices.ts'
import { runToExit, runTool } from '../../host/run-command.ts'
import { legacyPrograms } from './legacy-filter.ts'

/** Tells our rules from the same ones that an administrator has added. */
const MARK = '-m comment --comment skein'

/** Adds, moves or removes the rules, and returns whether it had to. @throws RUNTIME_FAILED */
export async function syncDockerException(bridges: readonly string[]): Promise<boolean> {
  let hasChanged = false
  for (const program of await listPrograms()) {
    const chain = await listChain(program)
    const present = chain.filter(isOurs)
    const devices = firewallDevices([...bridges, ...(await remainingBridges(present))])
    const desired = desiredRules(chain, devices)
    const isAtEnd = chain.slice(chain.length - present.length).every(isOurs)
    if (isAtEnd && present.join() === desired.join()) continue
    // Adding comes first, so that traffic keeps flowing. `-D` deletes the first of two equal rules.
    for (const rule of desired) await runTool([program, '-w', ...rule.split(' ')])
    await deleteRules(program, present)
    hasChanged = true
  }
  return hasChanged
}

/** @throws RUNTIME_FAILED */
export async function removeDockerException(): Promise<void> {
  for (const program of await listPrograms()) {
    await deleteRules(program, (await listChain(program)).filter(isOurs))
  }
}

/** Docker may use the legacy backend although the host's `iptables` does not, as in a snap. */
async function listPrograms(): Promise<string[]> {
  return ['iptables', 'ip6tables', ...(await legacyPrograms()).map(({ program }) => program)]
}

/**
 * Returns the user-named bridges in our rules that still exist. They keep their rules while the
 * daemon starts or stops, when it knows only some of its bridges.
 */
async function remainingBridges(rules: readonly string[]): Promise<string[]> {
  const names = rules.flatMap((rule) => /^-A FORWARD -o ([^\s+]+) /.exec(rule)?.[1] ?? [])
  const exists = await Promise.all(names.map((name) => hasDevice(name)))
  return names.filter((_, index) => exists[index])
}

function desiredRules(chain: readonly string[], devices: readonly string[]): string[] {
  const jumpsTo = (prefix: string): boolean => chain.some((line) => line.includes(`-j ${prefix}`))
  if (!chain.includes('-P FORWARD DROP') || !jumpsTo('DOCKER') || jumpsTo('ufw')) return []
  // Before Docker 28, only the policy protects the unpublished ports of Docker's containers.
  const bridges = chain.flatMap((line) => /^-A FORWARD -o (\S+) -j DOCKER$/.exec(line)?.[1] ?? [])
  const toDocker = bridges.flatMap((bridge) => devices.map((ours) => `-i ${ours} -o ${bridge}`))
  const others = devices.flatMap((ours) => [`-i ${ours}`, `-o ${ours}`])
  return [
    ...toDocker.map((match) => `-A FORWARD ${match} ${MARK} -j RETURN`),
    ...others.map((match) => `-A FORWARD ${match} ${MARK} -j ACCEPT`),
  ]
}

function isOurs(rule: string): boolean {
  return rule.includes(` ${MARK} -j `)
}

async function deleteRules(program: string, rules: readonly string[]): Promise<void> {
  for (const rule of rules) await runTool([program, '-w', '-D', ...rule.split(' ').slice(1)])
}

/** Returns nothing if the program is missing or the kernel lacks its address family. */
async function listChain(program: string): Promise<readonly string[]> {
  const result = await runToExit([program, '-w', '-S', 'FORWARD']).catch(ignoreCode('UNAVAILABLE'))
  return result?.code === 0 ? result.stdout.trimEnd().split('\n') : []
}
