/** `skein machine init` */
import { pluralise, shellWord } from '../../../base/wording.ts'
import { DEFAULT_CONTEXT, readContexts } from '../../../cli/client/contexts.ts'
import { hostFlag } from '../../../cli/client/hosts.ts'
import { knownMachines, withoutSocket } from '../../../cli/client/machine-list.ts'
import { DAEMON_FLAGS, requestedDaemonFlags } from '../daemon-settings.ts'
import { destinationText, parseDestination } from '../destination.ts'
import { RELEASE_FLAG, openExecutables } from '../executables.ts'
import { rememberMachine, useContextFor } from '../known-machines.ts'
import { Machine } from '../machine.ts'
import { enterSwarm, warnIfAddressIgnored } from '../membership.ts'
import { Progress } from '../progress.ts'
import { INSTALL_BUILDER_FLAG } from '../packages.ts'
import { provision, reportDoctor } from '../provision.ts'
import { exitOnInterrupt } from '../waiting.ts'
import { CommandError, invalidFlag } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { NAME_PATTERN, warnIfOverridden } from '../../../cli/commands/system/context.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'

export const init: Command = {
  usage: '[OPTIONS] [USER@]HOST[:PORT]',
  short:
    'Install Skein on a machine over SSH, create a swarm there, and make it the current context',
  needsNoDaemon: true,
  readsHostChoice: true,
  examples: [
    {
      help: 'Create a swarm on a machine that you can log in to',
      line: 'skein machine init root@192.0.2.10',
    },
    {
      help: 'Name the node and the context',
      line: 'skein machine init --hostname node1 --context shop pi@192.0.2.10',
    },
  ],
  minimum: 1,
  maximum: 1,
  flags: [
    ...DAEMON_FLAGS,
    INSTALL_BUILDER_FLAG,
    RELEASE_FLAG,
    {
      name: 'context',
      kind: 'string',
      value: 'name',
      help: "Name of the context to create (default: the node's name)",
    },
  ],
  async run(context, args) {
    const { console, environment } = context
    const flag = hostFlag(context.hostChoice)
    if (flag !== undefined) {
      throw new CommandError(
        `${flag} before the command selects an existing swarm, but "machine init" creates one; ` +
          'to name its context, run "skein machine init --context NAME HOST"',
      )
    }
    const host = parseDestination(args.positionals[0] ?? '')
    const contextName = checkContextName(context, args.text('context'), host)
    const daemonFlags = requestedDaemonFlags(args)
    const executables = await openExecutables(args.text('release'))
    const reporter = new Progress(console).reporter(destinationText(host))
    exitOnInterrupt(context)
    try {
      using machine = await Machine.connect(context, host, reporter)
      const state = await provision(machine, {
        executables,
        daemonFlags,
        installsBuilder: args.flag('install-builder'),
        assertOwnSwarm: (swarm) => assertOwnSwarm(context, swarm, host),
      })
      const isNew = state.info.Swarm.LocalNodeState === 'inactive'
      const advertiseAddress = args.text('advertise-addr')
      if (isNew)
        await enterSwarm(machine, state, { path: '/swarm/init', body: {}, advertiseAddress })
      const { Name: name, Swarm: swarm } = await state.api.info()
      reporter.step(
        `${isNew ? 'Created a swarm' : 'The swarm exists'}, with the manager ${name} at ${swarm.NodeAddr}`,
      )
      if (!isNew) warnIfAddressIgnored(machine, advertiseAddress, swarm)
      const ids = { nodeId: swarm.NodeID, swarmId: swarm.Cluster?.ID }
      rememberMachine(environment, { ...ids, name, ...machine.addresses(state) })
      const wanted = contextName ?? (NAME_PATTERN.test(name) ? name : 'swarm')
      const current = useContextFor(environment, machine.contextHost(state), wanted)
      const isHealthy = await reportDoctor(machine, state)
      console.write(
        `\nThe current context is now "${current}". To add machines, run: skein machine add USER@HOST\n`,
      )
      warnIfOverridden(context)
      return isHealthy ? 0 : 1
    } catch (error) {
      reporter.fail(error)
      return 1
    }
  },
}

/** Returns the name that was given, or that of an existing context for `host`. */
function checkContextName(
  { environment }: CommandContext,
  name: string | undefined,
  host: string,
): string | undefined {
  const contexts = Object.entries(readContexts(environment).contexts)
  const isForHost = ([, context]: (typeof contexts)[number]): boolean =>
    withoutSocket(context.host) === host
  if (name === undefined) return contexts.find(isForHost)?.[0]
  if (!NAME_PATTERN.test(name)) throw invalidFlag('context', name, 'use letters, digits and _.+-')
  const isTaken = contexts.some((entry) => entry[0] === name && !isForHost(entry))
  if (name !== DEFAULT_CONTEXT && !isTaken) return name
  throw new CommandError(`context "${name}" already exists for another daemon; choose another name`)
}

/** A manager that is alone, or that this user has set up, is the result of an earlier run. */
function assertOwnSwarm(
  { environment }: CommandContext,
  swarm: InfoJson['Swarm'],
  host: string,
): void {
  const isKnown = knownMachines(environment).some(({ nodeId }) => nodeId === swarm.NodeID)
  if (swarm.ControlAvailable && (isKnown || swarm.Nodes === 1)) return
  const size = pluralise(swarm.Nodes ?? 0, 'node')
  const leave = 'To create a new swarm, first run "skein machine rm" for it in its own swarm.'
  throw new CommandError(
    swarm.ControlAvailable
      ? `the machine already manages a swarm of ${size}. To use that ` +
          `swarm, run "skein context create NAME --host ${shellWord(host)}". ${leave}`
      : `the machine is already a worker in a swarm. ${leave}`,
  )
}
