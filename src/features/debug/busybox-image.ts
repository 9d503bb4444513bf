/**
 * Makes the default image from this node's own BusyBox, so it needs no network and always has the
 * right architecture. The image has no name, because a manager would publish one to the swarm.
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, isAbsolute, join } from 'node:path'
import { Readable } from 'node:stream'
import type { ApiComponents } from '../../api/components.ts'
import { preconditionError } from '../../base/errors.ts'
import { tarEnd, tarMember } from '../../formats/tar/tar-writer.ts'
import { LINKER_FILE } from '../../host/carried/manifest.ts'
import { unwrappedPath } from '../../host/carried/program-directory.ts'
import { provideProgram } from '../../host/carried/provide.ts'
import { findTool } from '../../host/find-tool.ts'
import { installAdviceFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { isCarriedTool } from '../../host/search-path.ts'
import { sha256 } from '../../image/oci/digest.ts'

const LABEL = 'skein.debug-image'

const TEXT_FILES = {
  'etc/passwd': 'root:x:0:0:root:/root:/bin/sh\n',
  'etc/group': 'root:x:0:\n',
  'etc/nsswitch.conf': 'hosts: files dns\n',
}

/** Before version 2.34, glibc loads these at run time to look up names. */
const NAME_LIBRARIES = ['libnss_files.so.2', 'libnss_dns.so.2']

/** Returns the image's ID. @throws FAILED_PRECONDITION if the node has no BusyBox */
export async function busyboxImage(
  components: ApiComponents,
  signal: AbortSignal,
): Promise<string> {
  const { images, imageCommands } = components
  await provideProgram(PROGRAMS.busybox)
  const tool = findTool('busybox')
  if (tool === undefined) {
    const advice = `use --image, or on that node, ${installAdviceFor(PROGRAMS.busybox)}`
    throw preconditionError(
      `node ${components.describe().hostname} has no BusyBox for the shell; ${advice}`,
    )
  }
  const layer = await busyboxLayer(tool)
  const diffId = sha256(layer)
  // Anyone can set the label, so the content decides.
  for (const { id } of (await images.list()).filter(({ labels }) => LABEL in labels)) {
    const { layers = [] } = (await imageCommands.inspect(id)) ?? {}
    if (layers.length === 1 && layers[0]?.diffId === diffId) return id
  }
  const changes = [`LABEL ${LABEL}=busybox`]
  return (await imageCommands.import(Readable.from([layer]), { changes, signal })).id
}

/** Builds a reproducible tar of BusyBox, its libraries and a link for each of its commands. */
export async function busyboxLayer(tool: string): Promise<Buffer> {
  const members = [
    tarMember({ path: 'root', type: 'directory' }),
    tarMember({ path: 'tmp', type: 'directory', mode: 0o1777 }),
    ...Object.entries(TEXT_FILES).map(([path, text]) => tarMember({ path }, Buffer.from(text))),
  ]
  for (const [path, source] of await programFiles(tool))
    members.push(tarMember({ path: path.slice(1), mode: 0o755 }, await readFile(source)))
  for (const command of (await runTool([tool, '--list'])).match(/\S+/g) ?? []) {
    if (command === 'busybox') continue
    members.push(tarMember({ path: `bin/${command}`, type: 'symlink', linkPath: 'busybox' }))
  }
  return Buffer.concat([...members, tarEnd()])
}

/** Maps the paths in the image to those on the node. */
async function programFiles(tool: string): Promise<Map<string, string>> {
  const linker = isCarriedTool(tool) ? unwrappedPath(tool, LINKER_FILE) : undefined
  const program = linker === undefined ? tool : unwrappedPath(tool)
  const list =
    linker === undefined ? ['ldd'] : [linker, '--library-path', dirname(linker), '--list']
  // For a static program, the command fails and lists nothing.
  const { stdout } = await runCommand([...list, program])
  const files = new Map([['/bin/busybox', program]])
  for (const [, name, source = ''] of stdout.matchAll(/^\s*(?:(\S+) => )?(\/.*) \(0x/gm)) {
    const usual = linker === undefined ? source : `/lib/${name}`
    files.set(name !== undefined && isAbsolute(name) ? name : usual, source)
    if (name !== 'libc.so.6' || linker !== undefined) continue
    const extras = NAME_LIBRARIES.map((library) => join(dirname(source), library))
    for (const path of extras.filter(existsSync)) files.set(path, path)
  }
  return files
}
