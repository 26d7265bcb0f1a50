// @ts-nocheck
// The kinds of target: the fields that an owner has at hand, and the URL that the node makes its messages from.
// The node connects to the services named here. The page never does.
//
// A field is [key, label, options of field() or, with `choices`, of select()]. url() gets the values by key.

const encoded = encodeURIComponent;
const secret = (hint, more) => ({ hint, required: true, ...more });
const matching = (pattern, message) => (text) => (!text.trim() || pattern.test(text.trim()) ? "" : message);
const webAddress = {
  required: true,
  inputmode: "url",
  check: matching(/^https?:\/\/[^\s/]+(\/\S*)?$/i, "Write the whole address. It begins with https:// or http://."),
};
const MAIL_ADDRESSES = /^[^\s@,]+@[^\s@,]+(\s*,\s*[^\s@,]+@[^\s@,]+)*$/;
const withoutSlash = (server) => server.replace(/\/+$/, "");

function randomTopic() {
  const letters = [...crypto.getRandomValues(new Uint8Array(14))].map(
    (byte) => "abcdefghijkmnpqrstuvwxyz23456789"[byte % 32],
  );
  return `raftberry-${letters.join("")}`;
}

const webhook = (title, name, about) => ({
  title,
  name,
  about,
  fields: () => [["url", "Webhook address", webAddress]],
  url: ({ url }) => url,
});

export const KINDS = {
  ntfy: {
    title: "ntfy",
    name: "phone",
    about: "Install the app ntfy on your phone, and subscribe to this topic there. It needs no account.",
    fields: () => [
      [
        "topic",
        "Topic",
        secret("Anybody who knows the topic can read it, so keep it hard to guess.", {
          value: randomTopic(),
          check: matching(/^[\w-]{1,64}$/, "A topic has up to 64 letters, digits, - and _."),
        }),
      ],
      ["server", "Server", { ...webAddress, value: "https://ntfy.sh" }],
      ["token", "Access token", { hint: "Only if the topic needs one." }],
    ],
    url: ({ topic, server, token }) =>
      `${withoutSlash(server).replace("://", () => (token ? `://:${encoded(token)}@` : "://"))}/${topic}`,
  },
  email: {
    title: "E-mail",
    name: "mail",
    about: "Your mail provider lists these values under SMTP. Many want a password made for an app.",
    fields: () => [
      [
        "to",
        "Send to",
        secret("Separate several addresses with commas.", {
          inputmode: "email",
          check: matching(MAIL_ADDRESSES, "This is no e-mail address."),
        }),
      ],
      [
        "host",
        "Mail server",
        secret("Such as smtp.example.org", {
          inputmode: "url",
          check: matching(
            /^([^\s/:@?#]+|\[[\da-f:]+\])$/i,
            "Write only the server's name. The port has its own field.",
          ),
        }),
      ],
      [
        "scheme",
        "Encryption",
        {
          choices: [
            ["smtps", "TLS (port 465)"],
            ["smtp", "STARTTLS (port 587)"],
          ],
        },
      ],
      [
        "port",
        "Port",
        {
          inputmode: "numeric",
          placeholder: "the usual one",
          check: (text) => (/^\s*\d*\s*$/.test(text) && text < 65536 ? "" : "A port is a number up to 65535."),
        },
      ],
      ["user", "User", {}],
      ["password", "Password", { type: "password", autocomplete: "new-password" }],
      [
        "from",
        "Sender",
        {
          inputmode: "email",
          hint: "Only if it is not the user.",
          check: matching(/^[^\s@,]+@[^\s@,]+$/, "This is no e-mail address."),
        },
      ],
    ],
    url({ to, host, scheme, port, user, password, from }) {
      const login = user || password ? `${encoded(user)}:${encoded(password)}@` : "";
      const receivers = to.split(",").map((each) => encoded(each.trim()));
      return `${scheme}://${login}${host}${port && `:${port}`}?to=${receivers.join(",")}${from && `&from=${encoded(from)}`}`;
    },
  },
  telegram: {
    title: "Telegram",
    name: "telegram",
    about: "Make a bot with @BotFather, and send it a first message: a bot cannot begin a chat.",
    fields: () => [
      [
        "token",
        "Bot token",
        secret("From @BotFather", { check: matching(/^\d+:[\w-]+$/, "A bot token looks like 123456:ABC-def.") }),
      ],
      [
        "chat",
        "Chat",
        secret("The number of your chat, or the @name of a channel.", {
          check: matching(/^(-?\d+|@\w+)$/, "Write a number, or a name that begins with @."),
        }),
      ],
    ],
    url: ({ token, chat }) => `https://api.telegram.org/bot${token}/sendMessage?chat_id=${encoded(chat)}`,
  },
  gotify: {
    title: "Gotify",
    name: "gotify",
    about: "Create an application under Apps on your Gotify server.",
    fields: () => [
      ["server", "Server", webAddress],
      ["token", "Application token", secret()],
    ],
    url: ({ server, token }) => `${withoutSlash(server)}/message?token=${encoded(token)}`,
  },
  pushover: {
    title: "Pushover",
    name: "pushover",
    about: "Pushover's website shows your user key. Create an application there to get a token.",
    fields: () => [
      ["user", "User key", secret()],
      ["token", "Application token", secret()],
    ],
    url: ({ user, token }) => `https://api.pushover.net/1/messages.json?token=${encoded(token)}&user=${encoded(user)}`,
  },
  slack: webhook("Slack", "slack", "Add an incoming webhook to a channel, and copy its address."),
  discord: webhook("Discord", "discord", "Add a webhook in a channel's settings, and copy its address."),
  json: webhook("Webhook", "webhook", "Each message is posted as JSON, for example to a webhook of Home Assistant."),
  mqtt: {
    title: "MQTT",
    name: "broker",
    about: "Each alarm is published as JSON below this topic, at the cluster's broker or the one that it reads.",
    fields: () => [
      [
        "topic",
        "Topic",
        { required: true, value: "home/alarms", check: matching(/^[^+#]+$/, "A topic cannot hold + or #.") },
      ],
    ],
    url: ({ topic }) => `mqtt:${topic}`,
  },
};
