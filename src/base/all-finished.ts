/** Like `Promise.all`, but waits for all the work even if some fails, so none is left running. */
export async function allFinished<const Work extends readonly unknown[]>(
  work: Work,
): Promise<{ -readonly [Index in keyof Work]: Awaited<Work[Index]> }> {
  await Promise.allSettled(work)
  return await Promise.all(work)
}
