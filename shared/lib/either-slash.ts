/**
 * Sends a request, and sends it again if the site redirects only to add or remove a trailing slash,
 * as Next.js does. No other redirect is followed, because it could take a token or a payload to
 * another server.
 *
 * @param send must not follow redirects itself
 */
export async function sendToEitherSlash(
  url: string,
  send: (url: string) => Promise<Response>,
): Promise<Response> {
  const response = await send(url);
  const other = url.replace(/\/?(?=\?|$)/, (slash) => (slash ? '' : '/'));
  const toPath = (link: string) => String(new URL(link, url)).split('?')[0];
  // A browser hides where a redirect leads, and gives it the status 0. Trying does no harm there.
  const location = response.status ? response.headers.get('location') : other;
  return location && toPath(location) === toPath(other) ? await send(other) : response;
}
