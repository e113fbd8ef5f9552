import java.io.File;
import org.eclipse.jgit.api.Git;
import org.eclipse.jgit.transport.RemoteRefUpdate;
import org.eclipse.jgit.transport.URIish;
import org.eclipse.jgit.transport.UsernamePasswordCredentialsProvider;

/** JGit as a command. Arguments: push or clone, URL, folder. */
class Client {
    public static void main(String[] args) throws Exception {
        var login = new UsernamePasswordCredentialsProvider("git", String.valueOf(new URIish(args[1]).getPass()));
        if (args[0].equals("clone")) {
            Git.cloneRepository().setURI(args[1]).setDirectory(new File(args[2])).setCredentialsProvider(login).call();
            System.exit(0);
        }
        var push = Git.open(new File(args[2])).push().setRemote(args[1]).add("main").setCredentialsProvider(login);
        var update = push.setOutputStream(System.err).call().iterator().next().getRemoteUpdate("refs/heads/main");
        System.exit(update.getStatus() == RemoteRefUpdate.Status.OK ? 0 : 1);
    }
}
