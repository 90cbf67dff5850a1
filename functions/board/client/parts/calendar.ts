/** Days and times of day, in the given time zone or the viewer's. */

/** "Mon 21 Dec". */
export function dayText(at: number | string, timeZone?: string): string {
  return new Date(at)
    .toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', month: 'short', timeZone })
    .replace(',', '');
}

/** "07:30". */
export function minuteText(at: number | string, timeZone?: string): string {
  return new Date(at).toLocaleTimeString('en-GB', { timeStyle: 'short', timeZone });
}

/** The start of the viewer's day, a number of days later. */
export function midnight(at: number | string, days = 0): number {
  return new Date(at).setHours(24 * days, 0, 0, 0);
}

export function viewerZone(): string {
  return new Intl.DateTimeFormat().resolvedOptions().timeZone;
}
