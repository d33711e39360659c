// Joins the group of those who are online, and shows its members whenever one comes or goes.
export function join(server, name, show) {
  const socket = new WebSocket(`${server}/v1/session`);
  const waiting = new Map();
  let last = 0;
  const ask = (op, request) =>
    new Promise((resolve, reject) => {
      waiting.set(++last, { resolve, reject });
      socket.send(JSON.stringify({ id: last, op, ...request }));
    });
  // Each page has its own node: the name and a ten-digit number. After a reload, the old page's
  // node stays until its session times out.
  const list = async () => {
    const { children } = await ask("children", { path: "/online" });
    show([...new Set(children.map((node) => node.slice(0, -10)))]);
  };
  socket.onopen = () => socket.send(JSON.stringify({ timeout_ms: 10000 }));
  socket.onmessage = async ({ data }) => {
    const message = JSON.parse(data);
    const call = waiting.get(message.id);
    if (message.session) {
      await ask("create", { path: "/online" }).catch(() => {}); // It may exist.
      await ask("watch", { path: "/online" });
      await ask("create", { path: `/online/${name}`, mode: "ephemeral_sequential" });
      await list();
    } else if (message.event === "children") {
      await list();
    } else if (call) {
      waiting.delete(message.id);
      if (message.error) call.reject(new Error(message.error.error));
      else call.resolve(message.result);
    }
  };
  return socket;
}
