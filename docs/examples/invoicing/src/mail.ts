/** Call your mail service here. Pass it the key, so that it drops a repeat after a crash. */
export async function sendMail(to: string, subject: string, idempotencyKey: string): Promise<void> {
  console.log(`To ${to}: ${subject} (${idempotencyKey})`);
}
