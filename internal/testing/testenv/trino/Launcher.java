/** Starts Trino. Newer releases do not publish the module with their own main class. */
public class Launcher {
    public static void main(String[] args) {
        new io.trino.server.Server().start(args[0]);
    }
}
