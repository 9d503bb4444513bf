/** `skein info` */
import { indentedMessage, printableData } from '../../../base/printable.ts'
import { OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { memoryText } from '../../output/human.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { InfoJson } from '../../client/swarm-api.ts'
import { printObject } from '../inspect.ts'

/** `info` */
export const info: Command = {
  usage: '[OPTIONS]',
  short: 'Display system-wide information',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, given) {
    const { client, console } = context
    const answer = await new SwarmApi(client).info()
    if (await printObject(context, given, answer)) return 0
    console.write(`${infoLines(printableData(answer)).join('\n')}\n`)
    for (const warning of answer.Warnings ?? []) console.writeError(`${indentedMessage(warning)}\n`)
    return 0
  },
}

/** Docker's layout, with what Skein has: how it runs tasks and balances, and why so. */
function infoLines(answer: InfoJson): string[] {
  return [
    'Client:',
    ` Version:    ${packageVersion()}`,
    '',
    'Server:',
    ` Containers: ${answer.Containers}`,
    `  Running: ${answer.ContainersRunning}`,
    `  Stopped: ${answer.ContainersStopped}`,
    ` Images: ${answer.Images}`,
    ` Server Version: ${answer.ServerVersion}`,
    ...answer.DriverStatus.map(driverLine),
    ` Cgroup Version: ${answer.CgroupVersion}`,
    ...swarmLines(answer.Swarm).map((line) => ` ${line}`),
    ` Kernel Version: ${answer.KernelVersion}`,
    ` Operating System: ${answer.OperatingSystem}`,
    ` OSType: ${answer.OSType}`,
    ` Architecture: ${answer.Architecture}`,
    ` CPUs: ${answer.NCPU}`,
    ` Total Memory: ${memoryText(answer.MemTotal)}`,
    ` Name: ${answer.Name}`,
    ` Data Directory: ${answer.DockerRootDir}`,
  ]
}

/** A driver, and indented under it the reason for it. */
function driverLine([name, value]: readonly [string, string]): string {
  return name.endsWith(' Reason') ? `  Reason: ${value}` : ` ${name}: ${value}`
}

function swarmLines(swarm: InfoJson['Swarm']): string[] {
  const lines = [`Swarm: ${swarm.LocalNodeState}`]
  if (swarm.NodeID !== '') lines.push(` NodeID: ${swarm.NodeID}`)
  if (swarm.Error !== '') lines.push(` Error: ${swarm.Error}`)
  if (swarm.NodeID === '') return lines
  lines.push(` Is Manager: ${swarm.ControlAvailable}`)
  if (swarm.Cluster !== undefined) {
    lines.push(
      ` ClusterID: ${swarm.Cluster.ID}`,
      ` Managers: ${swarm.Managers ?? 0}`,
      ` Nodes: ${swarm.Nodes ?? 0}`,
    )
  }
  lines.push(` Node Address: ${swarm.NodeAddr}`, ' Manager Addresses:')
  for (const manager of swarm.RemoteManagers ?? []) lines.push(`  ${manager.Addr}`)
  return lines
}
