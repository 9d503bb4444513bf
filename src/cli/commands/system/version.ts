/** `skein version` */
import { arch, platform } from 'node:os'
import { printableData } from '../../../base/printable.ts'
import { OBJECT_FORMAT_FLAG, type Command } from '../../parser/command.ts'
import { API_VERSION } from '../../../client/connection.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { printObject } from '../inspect.ts'
import type { VersionJson } from '../../../api/system/version-json.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'

export const version: Command = {
  usage: '[OPTIONS]',
  short: 'Show the Skein version information',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, args) {
    const { client, console } = context
    const local = clientVersion()
    // Print the client section first, so that it appears even if no daemon is running.
    if (!args.has('format')) console.write(`Client:\n${formatFields(clientFields(local), 1)}`)
    const server = withSkeinVersion(await new SwarmApi(client).version())
    if (await printObject(context, args, { Client: local, Server: server })) return 0
    const { Platform, Components } = printableData(server)
    console.write(`\nServer: ${Platform.Name}\n${Components.map(formatComponent).join('')}`)
    return 0
  },
}

/** Replaces the Docker version, which the daemon reports for Docker clients, with Skein's own. */
function withSkeinVersion(server: VersionJson): VersionJson {
  const { SkeinVersion: Version } = server
  if (Version === undefined) return server
  const Components = server.Components.filter(({ Name }) => Name !== 'skein').map((component) =>
    component.Name === 'Engine' ? { ...component, Version } : component,
  )
  return { ...server, Version, Components }
}

type Fields = readonly (readonly [name: string, value: string])[]

function clientVersion(): Readonly<
  Record<'Version' | 'ApiVersion' | 'NodeVersion' | 'Os' | 'Arch', string>
> {
  return {
    Version: packageVersion(),
    ApiVersion: API_VERSION,
    NodeVersion: process.version,
    Os: platform(),
    Arch: GO_ARCHITECTURES[arch()] ?? arch(),
  }
}

/** Docker clients print Go's architecture names. */
const GO_ARCHITECTURES: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' }

function clientFields(local: ReturnType<typeof clientVersion>): Fields {
  return [
    ['Version', local.Version],
    ['API version', local.ApiVersion],
    ['Node version', local.NodeVersion],
    ['OS/Arch', `${local.Os}/${local.Arch}`],
  ]
}

function formatComponent({
  Name: name,
  Version: text,
  Details: details,
}: VersionJson['Components'][0]): string {
  const fields: Fields = [
    ['Version', text],
    ...(name === 'Engine' ? engineFields(details) : Object.entries(details)),
  ]
  return ` ${name}:\n${formatFields(fields, 2)}`
}

function engineFields(details: Readonly<Record<string, string>>): Fields {
  return [
    ['API version', `${details['ApiVersion']} (minimum version ${details['MinAPIVersion']})`],
    ['Node version', (details['GoVersion'] ?? '').replace(/^node /, '')],
    ['OS/Arch', `${details['Os']}/${details['Arch']}`],
    ['Kernel version', details['KernelVersion'] ?? ''],
  ]
}

function formatFields(fields: Fields, indentation: number): string {
  return fields
    .map(
      ([name, value]) =>
        `${' '.repeat(indentation)}${`${name}:`.padEnd(VALUE_COLUMN - indentation)}${value}\n`,
    )
    .join('')
}

/** The column in which values start, as in Docker. */
const VALUE_COLUMN = 20
