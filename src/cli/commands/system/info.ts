/** `skein info` */
import { indentedMessage, printableData } from '../../../base/printable.ts'
import { OBJECT_FORMAT_FLAG, type Command } from '../../parser/command.ts'
import { memoryText } from '../../output/human.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { printObject } from '../inspect.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'

export const info: Command = {
  usage: '[OPTIONS]',
  short: 'Display system-wide information',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, args) {
    const { client, console } = context
    const details = await new SwarmApi(client).info()
    if (await printObject(context, args, details)) return 0
    console.write(`${infoLines(printableData(details)).join('\n')}\n`)
    for (const warning of details.Warnings ?? [])
      console.writeError(`${indentedMessage(warning)}\n`)
    return 0
  },
}

/**
 * Returns the output lines. The layout is Docker's, with extra lines that name the executor and the
 * load balancer and explain why each was chosen.
 */
function infoLines(details: InfoJson): string[] {
  return [
    'Client:',
    ` Version:    ${packageVersion()}`,
    '',
    'Server:',
    ` Containers: ${details.Containers}`,
    `  Running: ${details.ContainersRunning}`,
    ...(details.ContainersPaused > 0 ? [`  Paused: ${details.ContainersPaused}`] : []),
    `  Stopped: ${details.ContainersStopped}`,
    ` Images: ${details.Images}`,
    ` Server Version: ${details.ServerVersion}`,
    ...details.DriverStatus.map(driverLine),
    ` Cgroup Version: ${details.CgroupVersion}`,
    ...swarmLines(details.Swarm).map((line) => ` ${line}`),
    ` Kernel Version: ${details.KernelVersion}`,
    ` Operating System: ${details.OperatingSystem}`,
    ` OSType: ${details.OSType}`,
    ` Architecture: ${details.Architecture}`,
    ` CPUs: ${details.NCPU}`,
    ` Total Memory: ${memoryText(details.MemTotal)}`,
    ` Name: ${details.Name}`,
    ` Data Directory: ${details.DockerRootDir}`,
    ...(details.DefaultAddressPools === undefined ? [] : [' Default Address Pools:']),
    ...(details.DefaultAddressPools ?? []).map(
      ({ Base, Size }) => `  Base: ${Base}, Size: ${Size}`,
    ),
  ]
}

/**
 * Formats one `DriverStatus` entry: either a driver, or the reason why it was chosen, which is
 * indented below it.
 */
function driverLine([name = '', value]: readonly string[]): string {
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
