/** Copies an executable to a machine. An interrupted upload continues where it stopped. */
import { createReadStream } from 'node:fs'
import type { Readable } from 'node:stream'
import { createGzip } from 'node:zlib'
import { sizeText } from '../../formats/size-text.ts'
import type { ReleaseFile } from '../../setup/release-files.ts'
import { CommandError } from '../../cli/parser/command.ts'
import type { Reporter } from './progress.ts'
import type { RemoteShell } from './remote-shell.ts'

/** Only root can write here, and unlike /tmp it survives a reboot and allows programs to run. */
export const UPLOAD_DIRECTORY = '/var/cache/skein'

const BLOCK_BYTES = 1 << 20
/** Higher levels take several times as long and save less than a tenth. */
const GZIP_LEVEL = 3

type Executable = Pick<ReleaseFile, 'path' | 'digest' | 'sizeBytes' | 'version'>

/**
 * Returns the executable's path on the machine, once its digest is verified and it has been seen to
 * run there. If the machine already has the same file on its PATH, nothing is sent.
 * @throws CommandError
 */
export async function uploadExecutable(
  { shell, reporter }: { readonly shell: RemoteShell; readonly reporter: Reporter },
  file: Executable,
  directory = UPLOAD_DIRECTORY,
): Promise<string> {
  const hash = file.digest.replace('sha256:', '')
  const target = `${directory}/skein-${hash}`
  const prologue = `mkdir -p ${directory}; target=${target}; partial=$target.partial
matches() { [ -f "$1" ] && [ "$(sha256sum <"$1")" = '${hash}  -' ]; }`
  const state = await shell.run('prepare the upload', `${prologue}\n${FIND_COPY}`)
  if (state.trim() !== 'complete') {
    const hasGzip = (await shell.attempt('command -v gzip')).exitCode === 0
    const send = async (firstBlock: number): Promise<boolean> => {
      const source = readWithProgress(file, firstBlock * BLOCK_BYTES, reporter)
      const input = hasGzip ? compress(source) : source
      const filter = hasGzip ? 'gzip -d | ' : ''
      const script = `${prologue}\n${filter}${receiveScript(firstBlock, file.sizeBytes)}`
      return (await shell.run('upload the executable', script, input)).trim() === 'complete'
    }
    const heldBlocks = Math.floor(Math.min(Number(state), file.sizeBytes) / BLOCK_BYTES)
    const verb = heldBlocks > 0 ? 'Resuming the upload of' : 'Uploading'
    reporter.step(`${verb} Skein ${file.version} (${sizeText(file.sizeBytes)})`)
    // A power cut may have damaged the part that the machine already had.
    if (!(await send(heldBlocks)) && (heldBlocks === 0 || !(await send(0)))) {
      throw new CommandError(`the copy of ${file.path} has the wrong digest; run the command again`)
    }
  }
  await shell.run(`run Skein ${file.version} on this machine`, `${target} --version`)
  return target
}

/** Also deletes what an upgrade has saved of the earlier installation. */
export async function deleteUpload(shell: RemoteShell): Promise<void> {
  await shell.run('delete the upload', `rm -rf ${UPLOAD_DIRECTORY}`)
}

/**
 * Prints `complete`, or the size of the partial upload. Uploads of other files are deleted. The
 * partial file is replaced with a copy, because the receiver of a cut connection may keep it open
 * for hours, and a file that is open for writing cannot be executed.
 */
const FIND_COPY = `for old in "\${target%-*}"-*; do
  case $old in "$target" | "$partial") ;; *) rm -f "$old" ;; esac
done
installed=$(command -v skein || :)
if matches $target; then echo complete
elif matches "$installed"; then cp "$installed" $target.new; mv $target.new $target; echo complete
else touch $partial; cp $partial $target.new; mv $target.new $partial; wc -c <$partial
fi`

/** If the input ends early, the partial file is kept. */
function receiveScript(firstBlock: number, sizeBytes: number): string {
  return `dd of=$partial bs=${BLOCK_BYTES} seek=${firstBlock} conv=notrunc,fsync status=none
[ "$(wc -c <$partial)" -ge ${sizeBytes} ]
if matches $partial; then chmod 755 $partial; mv $partial $target; echo complete
else rm $partial
fi`
}

function readWithProgress(file: Executable, start: number, reporter: Reporter): Readable {
  // A listener would start the flow before the stream has a destination.
  const source = createReadStream(file.path, { start }).pause()
  return source.on('data', () => {
    const percent = Math.floor((100 * (start + source.bytesRead)) / file.sizeBytes)
    reporter.status(`Uploaded ${percent}%`)
  })
}

function compress(source: Readable): Readable {
  const gzip = createGzip({ level: GZIP_LEVEL, chunkSize: BLOCK_BYTES / 16 })
  source.once('error', (error) => gzip.destroy(error))
  gzip.once('close', () => source.destroy())
  return source.pipe(gzip)
}
