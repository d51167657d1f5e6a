// The login dialog.

import { isCertificateRefused, isLeaderless, logIn, logOut } from "./api.mjs";
import { fieldOf, h, pause, valuesOf } from "./dom.mjs";

const REFRESH_MS = 2_000;
const NO_QUORUM =
  "This member has no leader: the cluster has lost its quorum, or the member is cut off. " +
  "Logging in needs a quorum. Try another member, or run “corum doctor” to see which are down.";
const CERTIFICATE_STEPS = String.raw`openssl req -newkey rsa:2048 -nodes -subj /O=console -keyout console.key |
  openssl x509 -req -days 365 -CA clients-ca.crt -CAkey clients-ca.key -CAcreateserial \
    -extfile <(echo extendedKeyUsage=clientAuth) -out console.crt
openssl pkcs12 -export -in console.crt -inkey console.key -out console.p12
etcdctl user add admin
etcdctl user grant-role admin root`;

/** Resolves when the dialog closes. The page stays below it, so no edit is lost. */
export function login(cause) {
  if (cause && isCertificateRefused(cause)) return explainCertificate();
  return new Promise((done) => {
    const problem = h("p", { class: "note bad", role: "alert", hidden: true });
    const outage = h("p", { class: "note bad", role: "alert", hidden: true }, NO_QUORUM);
    const submit = h("button", { class: "primary" }, "Log in");
    const onsubmit = async (event) => {
      event.preventDefault();
      const { name, password } = valuesOf(event.target);
      submit.disabled = true;
      try {
        await logIn(name, password);
      } catch (error) {
        if (/authentication is not enabled/.test(error.message)) logOut(); // closes the dialog
        problem.textContent = error.message;
        problem.hidden = false;
      }
      submit.disabled = false;
    };
    const form = h(
      "form",
      { onsubmit },
      h("h2", null, "Log in"),
      h("p", null, "This cluster requires authentication."),
      outage,
      fieldOf({ name: "name", label: "User", autocomplete: "username", required: true }),
      fieldOf({
        name: "password",
        label: "Password",
        type: "password",
        autocomplete: "current-password",
      }),
      problem,
      h("footer", null, submit),
    );
    const dialog = openDialog("login", form);
    const close = () => {
      dialog.remove();
      done();
    };
    // Turning authentication on or off changes the login too, possibly below this dialog.
    window.addEventListener("session", close, { once: true });
    pollLeader(dialog, (hasLeader) => {
      outage.hidden = hasLeader;
      // No login can succeed, but this member may still accept the token.
      if (!hasLeader && cause?.isFromOtherMember) close();
    });
  });
}

function openDialog(kind, ...content) {
  const dialog = h("dialog", { class: kind, onclose: () => dialog.showModal() }, content);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

async function pollLeader(dialog, report) {
  while (dialog.isConnected) {
    if (!document.hidden) report(!(await isLeaderless()));
    await pause(REFRESH_MS);
  }
}

/** Never resolves: only another certificate helps. */
function explainCertificate() {
  openDialog(
    "certificate",
    h("h2", null, "The console needs a different certificate"),
    h(
      "p",
      null,
      "Your browser's certificate has a common name, which etcd's JSON API does not accept. " +
        "Create a certificate without one, and a user with a password:",
    ),
    h("pre", { class: "value" }, CERTIFICATE_STEPS),
    h("p", null, "Import console.p12, restart the browser, select it, and log in as admin."),
  );
  return new Promise(() => {});
}
